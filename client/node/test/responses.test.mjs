// Responses that must not be stored as they are: redirects, secrets, and statuses made of temporary
// errors.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { serveIn, someEntries } from './entries.mjs';
import { ignore, newRows, raise, recordWire } from './rows.mjs';
import { newKey, serve, sqlRow } from './support.mjs';

const rows = newRows();
const elsewhere = { Location: '/elsewhere' };
const isReplay = ({ headers }) => headers.has('idempotent-replay');

test('a header that another language has stored in a plain row is replayed with its bytes', async () => {
  const key = newKey();
  const send = await serve((req, res) => res.status(201).json({}));
  await send(key);
  const plain = { headers: { A: '\uefe9', B: '\u20ac' }, body: '{}' };
  await sqlRow('UPDATE idempotency_keys SET response_body = $2 WHERE key = $1', key, plain);
  const { headers } = await send(key);
  assert.deepEqual([headers.get('a'), headers.get('b')], ['\xe9', '\xe2\x82\xac']);
});

for (const entry of someEntries('Express')) {
  test(`${entry}: a keyed redirect that would drop a write is a 500 that names the remedy`, async () => {
    const replies = [307, 308, 300].map((status) => ({ status, headers: elsewhere }));
    replies.push({ status: 302 });
    const { send, errors } = await serveIn(entry, async ({ pool }) => {
      await pool.query(`WITH hidden AS (${rows.sql('order')}) SELECT 1`);
      return replies[0];
    });
    for (; replies.length > 0; replies.shift()) {
      assert.deepEqual([(await send(newKey())).status, await rows.take()], [500, []]);
      assert.match(errors.shift(), /POST \/ redirects with 30\d after a write.*Redirect with 303/);
    }
  });

  test(`${entry}: a keyed 307 does not drop a notification or a hook in silence`, async () => {
    const effects = [
      ({ pool }) => pool.query('NOTIFY orders'),
      ({ onCommit }) => onCommit(() => {}),
    ];
    const { send } = await serveIn(entry, async (handler) => {
      await effects[0](handler);
      return { status: 307, headers: elsewhere };
    });
    for (; effects.length > 0; effects.shift()) assert.equal((await send(newKey())).status, 500);
  });

  test(`${entry}: a 307 commits without a key`, async () => {
    const { send } = await serveIn(entry, async ({ pool }) => {
      await rows.write(pool, 'order');
      return { status: 307, headers: elsewhere };
    });
    assert.deepEqual([(await send()).status, await rows.take()], [307, ['order']]);
  });

  test(`${entry}: a retry gets the weak ETag of the handler`, async () => {
    const { send } = await serveIn(entry, async ({ pool }) => {
      await pool.query('SELECT 1');
      return { headers: { ETag: 'W/"3"' }, body: 'made' };
    });
    const key = newKey();
    const responses = [await send(), await send(key), await send(key)];
    assert.deepEqual(
      responses.map(({ headers }) => headers.get('etag')),
      Array(3).fill('W/"3"'),
    );
  });
}

const secrets = [
  { status: 204, hasBody: false, retry: 409, names: ['token'] },
  { status: 503, hasBody: true, retry: 503, names: [] },
];
for (const { status, hasBody, retry, names } of secrets) {
  test(`the secret in a ${status} reaches the client, and not the server`, async () => {
    const secret = randomUUID();
    const { send, original } = await serveIn('Express', async ({ pool, oneTimeSecret }) => {
      await rows.write(pool, 'token');
      oneTimeSecret();
      return { status, headers: { Location: `/${secret}` }, body: hasBody ? secret : undefined };
    });
    const sent = recordWire(original);
    const key = newKey();
    const [first, second] = [await send(key), await send(key)];
    assert.deepEqual(
      [first.status, first.headers.get('location'), first.text],
      [status, `/${secret}`, hasBody ? secret : ''],
    );
    assert.deepEqual([second.status, isReplay(second)], [retry, retry === 409]);
    assert.deepEqual([sent().includes(key), sent().includes(secret)], [true, false]);
    assert.deepEqual(await rows.take(), names);
  });
}

test('a final status that the handler makes of a timeout of the driver is not stored', async () => {
  let query = { text: 'SELECT pg_sleep(0.3)', query_timeout: 1 };
  const send = await serve(async (req, res, pool) => {
    const status = await pool.query(query).then(
      () => 201,
      () => 409,
    );
    await rows.write(pool, 'log');
    res.status(status).json({});
  });
  const key = newKey();
  assert.equal((await send(key)).status, 409);
  query = 'SELECT 1';
  assert.deepEqual([(await send(key)).status, await rows.take()], [201, ['log']]);
});

const accidents = {
  'a deadlock': [raise('40P01'), [201, 201]],
  'a lost connection': ['SELECT pg_terminate_backend(pg_backend_pid())', [503, 201]],
};
for (const [kind, [statement, statuses]] of Object.entries(accidents)) {
  test(`a handler that catches ${kind} and goes on writes once`, async () => {
    let runs = 0;
    const send = await serve(async (req, res, pool) => {
      await rows.write(pool, 'before');
      if (++runs === 1) await pool.query(statement).catch(ignore);
      await rows.write(pool, 'after').catch(ignore);
      res.status(201).json({});
    });
    const key = newKey();
    assert.deepEqual([(await send(key)).status, (await send(key)).status], statuses);
    assert.deepEqual(await rows.take(), ['after', 'before']);
  });
}

test('a prepared statement of the handler works in the retry after its table gets a column', async () => {
  await sqlRow('CREATE TABLE growing (a integer)');
  const handler = async (req, res, pool) => {
    const { fields } = await pool.query({ name: 'growing', text: 'SELECT * FROM growing' });
    res.status(201).json({ columns: fields.length });
  };
  const send = await serve(handler, { poolOptions: { max: 1 } });
  assert.deepEqual((await send(newKey())).json, { columns: 1 });
  await sqlRow('ALTER TABLE growing ADD COLUMN b integer');
  const key = newKey();
  assert.deepEqual([(await send(key)).status, (await send(key)).json], [503, { columns: 2 }]);
});

test('a burst of requests does not stall on the default pool', async () => {
  const { send } = await serveIn('Express', ({ pool }) => rows.write(pool, 'order'));
  for (const keyOf of [newKey, ignore]) {
    const responses = await Promise.all(Array.from({ length: 80 }, () => send(keyOf())));
    assert.deepEqual(
      responses.map(({ status }) => status),
      Array(80).fill(201),
    );
    assert.equal((await rows.take()).length, 80);
  }
});
