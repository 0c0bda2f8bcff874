// With own commits, a crash or a failover loses the commit that carried the mark. The key is free
// again only if that commit was all that the handler did.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { logged } from './log_support.mjs';
import { newPool, service, signal } from './own_commits.mjs';
import { newPath, sqlRow } from './support.mjs';

const FREE = ['409 request_in_progress', '201'];
const UNKNOWN = ['409 outcome_unknown', '409 outcome_unknown'];

const loseMark = (key) =>
  sqlRow('UPDATE idempotency_keys SET response_status = 100 WHERE key = $1', key);

/** A service whose first run loses its mark after this work, and then responds. */
function losingService(work, options) {
  const made = service(async (context) => {
    if (context.run > 1) return context.write().then(() => 201);
    const response = await work(context);
    await loseMark(made.key);
    return response;
  }, options);
  return made;
}

/** Resolves with a client of the pool in an open transaction. */
async function begin(pool) {
  const client = await pool.connect();
  await client.query('BEGIN');
  return client;
}

const commit = (client) => client.query('COMMIT').finally(() => client.release());

const otherPool = newPool();

const HANDLERS = {
  'one write': [FREE, ({ write }) => write()],
  'a read, and then a write': [
    FREE,
    ({ pool, write }) => pool.query('SELECT 1').then(() => write()),
  ],
  'two writes in one transaction': [
    FREE,
    async ({ pool, write }) => {
      const client = await begin(pool);
      await Promise.all([write(client), write(client)]);
      await pool.query('SELECT 1');
      await commit(client);
    },
  ],
  'a write, and then a read': [
    UNKNOWN,
    ({ pool, write }) => write().then(() => pool.query('SELECT 1')),
  ],
  'a write, and then a read on the same client': [
    UNKNOWN,
    async ({ pool, write }) => {
      const client = await pool.connect();
      await write(client);
      await new Promise((resolve) => client.query('SELECT 1', resolve));
      client.release();
    },
  ],
  'a write, and then one through a second pool': [
    UNKNOWN,
    ({ write }) => write().then(() => write(otherPool)),
  ],
  'two writes at once': [UNKNOWN, ({ write }) => Promise.all([write(), write()])],
  'two writes at once on one client': [
    UNKNOWN,
    async ({ pool, write }) => {
      const client = await pool.connect();
      await Promise.all([write(client), write(client)]);
      client.release();
    },
  ],
  'a write that marks first': [UNKNOWN, ({ pool }) => pool.query('DO $$ BEGIN END $$')],
  'a notification': [
    UNKNOWN,
    async ({ pool, write }) => {
      const client = await begin(pool);
      await write(client);
      await client.query('NOTIFY orders');
      await commit(client);
    },
  ],
};

for (const [name, [expected, work]] of Object.entries(HANDLERS)) {
  test(`after ${name}, a lost mark gives a ${expected[0]}`, async () => {
    const pool = newPool();
    const { send } = losingService(work, { pool, pools: [pool, otherPool] });
    assert.deepEqual([await send(), await send()], expected);
  });
}

test('a transaction that is still open at the response makes the outcome unknown', async () => {
  let client;
  const { send } = losingService(async ({ pool, write }) => {
    client = await begin(pool);
    await write(client);
    await write();
  });
  const first = await send();
  await commit(client);
  assert.deepEqual([first, await send()], UNKNOWN);
});

for (const [status, expected] of [
  [201, FREE[0]],
  [500, '500'],
]) {
  test(`after a ${status} has freed the key, a late write is refused, since the retry repeats it`, async () => {
    const responded = signal();
    let lateWrite;
    const { send } = losingService(async ({ write }) => {
      await write();
      lateWrite = responded.then(() => write());
      return status;
    });
    assert.equal(await send(), expected);
    responded.resolve();
    await assert.rejects(lateWrite, { code: 'IK008' });
    assert.equal(await send(), '201');
  });
}

test('a close that is repeated after a lost connection has the latest facts', async () => {
  const [pool, cut] = [newPool(), signal()];
  let isCloseCut = false;
  let lateWrite;
  pool.on('acquire', ({ connection }) => {
    if (!isCloseCut) return;
    isCloseCut = false;
    setImmediate(cut.resolve);
    connection.stream.destroy();
  });
  const { send } = losingService(
    async ({ write }) => {
      await write();
      lateWrite = cut.then(() => write());
      isCloseCut = true;
    },
    { pool },
  );
  assert.deepEqual([await send(), await send()], UNKNOWN);
  await lateWrite;
});

test('the 409 is reported and logged like one of a retry', async () => {
  const [path, events] = [newPath(), []];
  const onEvent = ({ event, status }) => events.push([event, status]);
  await losingService(({ markEffect }) => markEffect(), { path, onEvent }).send();
  assert.deepEqual(events.slice(-2), [
    ['refused', 409],
    ['failed', 409],
  ]);
  assert.match((await logged(path)).join(), /outcome_unknown/);
});

test('the close without content knows of the mark too', async (t) => {
  // PostgreSQL refuses the first close, because JSON there has no NUL.
  const { stringify } = JSON;
  t.mock.method(JSON, 'stringify', (value) =>
    stringify(value?.marked && value.headers ? { ...value, headers: { order: '\0' } } : value),
  );
  const { send, errors } = losingService(({ write }) => write());
  assert.deepEqual([await send(), errors.length, await send()], [FREE[0], 1, FREE[1]]);
  assert.match(errors[0].message, /lost its key/);
  assert.equal(errors[0].cause.code, '22P05');
});

test('a stream that has left before the loss is known becomes an open case', async () => {
  const [lost, events] = [signal(), []];
  const { request, send, key, drain } = service(
    async ({ write }) => {
      await write();
      const body = new ReadableStream({
        pull: (controller) => lost.then(() => controller.close()),
      });
      return new Response(body, { headers: { 'Content-Type': 'text/event-stream' } });
    },
    { onEvent: (event) => events.push(event) },
  );
  const response = await request();
  lost.resolve(await loseMark(key));
  await response.text();
  await drain();
  const { event, status, detail, error } = events.at(-1);
  assert.deepEqual([event, status, detail], ['failed', 200, 'outcome_unknown']);
  assert.match(error.cause.message, /responded with 200.*lost its write/);
  assert.equal(await send(), UNKNOWN[1]);
});

test('a success that has left during a slow close becomes an open case', async () => {
  const rival = await begin(otherPool);
  const pool = newPool({ options: '-c lock_timeout=5min' });
  const { send, key, drain } = service(
    async ({ write }) => {
      await write();
      await loseMark(key);
      await rival.query('SELECT FROM idempotency_keys WHERE key = $1 FOR UPDATE', [key]);
    },
    { pool },
  );
  const first = await send();
  await commit(rival);
  await drain();
  assert.deepEqual([first, await send()], ['201', UNKNOWN[1]]);
});
