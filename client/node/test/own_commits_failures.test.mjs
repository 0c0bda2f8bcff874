// Own commits: what a retry gets after each kind of failure.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises';
import { age, loseReply, newPool, service, signal } from './own_commits.mjs';
import { inTransaction } from './rows.mjs';
import { newKey } from './support.mjs';

const pool = newPool();
const page = (status) =>
  new Response('<p>No', { status, headers: { 'Content-Type': 'text/html' } });

/** A pool whose database can go away: it refuses new connections then. */
function poolWithOutage() {
  const own = newPool();
  const connect = own.connect.bind(own);
  const outage = { isOn: false, pool: own };
  own.connect = (done) => {
    if (!outage.isOn) return connect(done);
    const error = Object.assign(new Error('connect ECONNREFUSED'), { code: 'ECONNREFUSED' });
    return done ? process.nextTick(done, error) : Promise.reject(error);
  };
  return outage;
}

// For each first response: what the retry gets if the handler has not written, and if it has.
const RESPONSES = [
  ['201', () => 201, '201 replay', '201 replay'],
  ['a final 409', () => 409, '409 replay', '409 replay'],
  ['401', () => 401, '202', '202'],
  ['429', () => 429, '202', '202'],
  ['402', () => 402, '202', '402 replay'],
  ['an HTML 400', () => page(400), '202', '400 replay'],
  ['a page', () => page(200), '202', '200 replay'],
  ['503', () => 503, '202', '409 outcome_unknown'],
];

for (const [name, respond, ...expected] of RESPONSES) {
  test(`after ${name}, the retry gets ${expected.join(', or after a write ')}`, async () => {
    const retries = [];
    for (const writes of [false, true]) {
      const { send, rows } = service(
        async ({ run, write }) => {
          if (run > 1) return 202;
          if (writes) await write();
          return respond();
        },
        { pool },
      );
      await send();
      assert.equal(await rows(), Number(writes));
      retries.push(await send());
    }
    assert.deepEqual(retries, expected);
  });
}

for (const status of [500, 200]) {
  test(`after an outage of the handler's pool that is reported as ${status}, the retry runs`, async () => {
    const outage = poolWithOutage();
    const { send, rows } = service(({ write }) => write(outage.pool).catch(() => status), {
      pool,
      pools: [pool, outage.pool],
    });
    outage.isOn = true;
    assert.equal(await send(), `${status}`);
    outage.isOn = false;
    assert.deepEqual([await send(), await rows()], ['201', 1]);
  });
}

test('without a database the handler does not run, and the retry does', async () => {
  const outage = poolWithOutage();
  const { send, runs } = service(({ write }) => write(), { pool: outage.pool });
  outage.isOn = true;
  assert.deepEqual([await send(), runs()], ['503 service_unavailable', 0]);
  outage.isOn = false;
  assert.equal(await send(), '201');
});

test('if all replies to the claim are lost, the key is freed after the 503', async () => {
  const lossy = newPool();
  loseReply(lossy, /takeover_seconds/, 4);
  const { send, drain, runs } = service(({ write }) => write(), { pool: lossy });
  assert.equal(await send(), '503 service_unavailable');
  await drain();
  assert.deepEqual([await send(), runs()], ['201', 1]);
});

test('a notification that a lost connection never sends leaves the key free', async () => {
  const { send } = service(async ({ run, pool: own }) => {
    if (run > 1) return 201;
    const client = await own.connect();
    const { stream } = client.connection;
    const write = stream.write.bind(stream);
    stream.write = (bytes) =>
      bytes.includes('idempotency_mark') ? stream.destroy() : write(bytes);
    await assert.rejects(client.query('NOTIFY lost'));
    client.release(true);
    return 500;
  });
  assert.deepEqual([await send(), await send()], ['500', '201']);
});

test('if the database is lost before the close, the client gets its response, and later a replay', async () => {
  const outage = poolWithOutage();
  let hooks = 0;
  const { send, drain, rows } = service(
    async ({ write, onCommit }) => {
      await write();
      onCommit(() => hooks++);
      outage.isOn = true;
    },
    { pool: outage.pool },
  );
  assert.deepEqual([await send(), hooks], ['201', 0]);
  outage.isOn = false;
  await drain();
  assert.deepEqual([await send(), await rows(), hooks], ['201 replay', 1, 1]);
});

/** A service whose handler, in its first run, waits for goOn() between before() and after(). */
function slowService(before, after, options) {
  const [started, goOn] = [signal(), signal()];
  const made = service(
    async (context) => {
      if (context.run > 1) return context.write();
      await before(context);
      started.resolve();
      await goOn;
      return after(context);
    },
    { pool: newPool({ options: '-c lock_timeout=50' }), ...options },
  );
  return { ...made, started, goOn: goOn.resolve };
}

const nothing = () => {};
const writing = ({ write }) => write();

test('concurrent retries wait without a connection, and get the first response', async () => {
  const { send, started, goOn, rows } = slowService(nothing, writing, {
    pool: newPool({ max: 1 }),
  });
  const all = Array.from({ length: 10 }, () => send());
  await started;
  assert.equal(await send({ 'Idempotency-Key': newKey() }), '201');
  goOn();
  assert.deepEqual((await Promise.all(all)).sort(), ['201', ...Array(9).fill('201 replay')]);
  assert.equal(await rows(), 2);
});

test('a key outlives a ttl that ends while its handler runs', async () => {
  const { send, started, goOn, rows } = slowService(writing, nothing, {
    routes: { '/': { ttl: '1 millisecond' } },
  });
  const first = send();
  await started;
  await pause(5);
  assert.equal(await send(), '409 request_in_progress');
  goOn();
  assert.deepEqual([await first, await rows()], ['201', 1]);
});

const LATE_EFFECTS = {
  'a statement': writing,
  'a transaction': (context) => inTransaction(context.pool, context.write),
  'a text with COMMIT': ({ pool: own, name }) =>
    own.query(`BEGIN; INSERT INTO effects VALUES ('${name}'); COMMIT`),
  'markEffect()': ({ markEffect }) => markEffect(),
};
for (const [name, effect] of Object.entries(LATE_EFFECTS)) {
  test(`after a retry has taken over from a slow handler, ${name} gets IK008`, async () => {
    const { send, key, started, goOn, rows, errors } = slowService(nothing, effect);
    const first = send();
    await started;
    await age(key);
    assert.equal(await send(), '201');
    goOn();
    await first;
    assert.deepEqual([errors[0].code, await send(), await rows()], ['IK008', '201 replay', 1]);
  });
}

test('no retry takes over from a slow handler that has written', async () => {
  const { send, key, started, goOn, rows } = slowService(writing, nothing);
  const first = send();
  await started;
  await age(key);
  assert.equal(await send(), '409 outcome_unknown');
  goOn();
  assert.deepEqual([await first, await send(), await rows()], ['201', '201 replay', 1]);
});

for (const status of [400, 401]) {
  test(`work after a ${status} commits`, async () => {
    const goOn = signal();
    let late;
    const handler = ({ write }) => {
      late = goOn.then(() => write());
      return status;
    };
    const { send, rows } = service(handler, { pool });
    assert.equal(await send(), `${status}`);
    goOn.resolve();
    await late;
    assert.equal(await rows(), 1);
  });
}

test('work that races with the close commits', async () => {
  const late = [];
  const { send, rows } = service(
    ({ write, run }) => void late.push(pause(run % 4).then(() => write())),
    { pool },
  );
  for (let count = 0; count < 12; count++) await send({ 'Idempotency-Key': newKey() });
  await Promise.all(late);
  assert.equal(await rows(), 12);
});

test('drain() waits for a running handler, its close and its hook', async () => {
  const events = [];
  const hook = () => pause(10).then(() => events.push('hook'));
  const { send, drain, started, goOn } = slowService(nothing, ({ onCommit }) => onCommit(hook));
  const first = send();
  await started;
  const drained = drain().then(() => events.push('drained'));
  await nextTurn();
  goOn();
  await drained;
  assert.deepEqual([events, await first], [['hook', 'drained'], '201']);
});
