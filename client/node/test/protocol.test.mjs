// The parts of the protocol that a client cannot see: wrapped errors, round trips, and the pool.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { statementsWithControl } from './node_modules/pg-idempotency/src/postgres/sql_text.js';
import retry from './node_modules/pg-idempotency/src/base/retry.js';
import { serveIn, someEntries } from './entries.mjs';
import { newEvent, newRows, recordWire } from './rows.mjs';
import { errorUrl, newKey, principal, serve } from './support.mjs';

const rows = newRows();

test('transaction control is found in the same texts as in all libraries', async () => {
  const { texts } = JSON.parse(await readFile('tests/vectors/sql_text.json', 'utf8'));
  for (const { name, sql, control } of texts) {
    const found = statementsWithControl(sql).find((statement) => statement.control);
    assert.equal(found?.control.command.toLowerCase() ?? null, control, name);
  }
});

for (const entry of someEntries('Express')) {
  test(`${entry}: a retry waits in the process for lock_timeout, and its 409 has error_url`, async () => {
    const [begun, finished] = [newEvent(), newEvent()];
    const handler = () => {
      begun.happen();
      return finished.happened;
    };
    const options = `-c lock_timeout=100ms -c idempotency.wait_timeout=1h ${errorUrl}`;
    const { send, original } = await serveIn(entry, handler, {}, { poolOptions: { options } });
    const key = newKey();
    const first = send(key);
    await begun.happened;
    const { status, text } = await send(key);
    finished.happen();
    await first;
    assert.deepEqual(
      [status, JSON.parse(text).type, original.totalCount],
      [409, 'https://example.com/request_in_progress', 1],
    );
  });

  test(`${entry}: the id of a guest does not reach the server in a request without a key`, async () => {
    const cookie = `session ${newKey()}`;
    const options = { principal: () => undefined, guest: () => cookie };
    const { send, original } = await serveIn(
      entry,
      ({ pool }) => rows.write(pool, 'basket'),
      options,
    );
    const sent = recordWire(original);
    await send();
    assert.deepEqual(
      ['basket', cookie].map((text) => sent().includes(text)),
      [true, false],
    );
  });
}

test('the SQLSTATE is found in the errors of ORMs, and not in those of Node', () => {
  const conflict = { code: '40001' };
  const ofPrisma = {
    code: 'P2010',
    meta: { driverAdapterError: { cause: { originalCode: '40001' } } },
  };
  const errors = [
    { cause: { cause: conflict } },
    { original: conflict },
    ofPrisma,
    { code: 'EPIPE' },
    null,
  ];
  const decisions = errors.map((error) => retry.decideAfter(error, { isLost: false }));
  assert.deepEqual(decisions, ['again', 'again', 'again', 'fail', 'fail']);
  assert.equal(retry.decideAfter({ code: 'EPIPE', cause: conflict }, { isLost: false }), 'again');
});

/**
 * Sends a request twice, each with a new key or none. Resolves with the round trips of the second.
 */
async function roundTrips(t, { keyOf, options, queries }) {
  const original = new pg.Pool({ max: 1 });
  t.after(() => original.end());
  let count;
  original.on('connect', (client) => client.connection.on('readyForQuery', () => count++));
  const { pool, keyed } = idempotency(original, {
    atomic: true,
    principal: () => principal,
    ...options,
  });
  const POST = keyed(async () => {
    for (const query of queries) await pool.query(...query);
    return Response.json({});
  });
  for (const key of [keyOf(), keyOf()]) {
    count = 0;
    await POST(
      new Request('http://shop.test/', {
        method: 'POST',
        headers: key ? { 'Idempotency-Key': key } : {},
      }),
    );
  }
  return count;
}

const queries = [[rows.sql('order')], ['SELECT $1::text', ['a']]];

test('a key adds two round trips to those of the handler', async (t) => {
  assert.equal(await roundTrips(t, { keyOf: newKey, queries }), queries.length + 2);
});

test('a request without a key runs no statement of ours', async (t) => {
  assert.equal(await roundTrips(t, { keyOf: () => undefined, queries }), queries.length);
});

test('connectionTimeoutMillis limits the wait for a connection', async () => {
  const [begun, finished] = [newEvent(), newEvent()];
  const handler = async (req, res, pool, original) => {
    original.options.connectionTimeoutMillis = 20; // the first connection may need longer
    begun.happen();
    await finished.happened;
    await pool.query('SELECT 1');
    res.json({});
  };
  const send = await serve(handler, { poolOptions: { max: 2 } });
  const first = send(newKey());
  await begun.happened;
  const second = await send(newKey());
  finished.happen();
  assert.deepEqual(
    [second.status, second.json.code, (await first).status],
    [503, 'service_unavailable', 200],
  );
});

test('a handler sees only the documented members of request.idempotency', async () => {
  const send = await serve((req, res) => res.json({ names: Object.keys(req.idempotency).sort() }));
  assert.deepEqual((await send()).json.names, [
    'attempt',
    'key',
    'markEffect',
    'onCommit',
    'oneTimeSecret',
    'step',
  ]);
});

test('a page that an error handler makes of an exception commits nothing', async () => {
  const ownRows = newRows();
  const handler = async (req, res, pool) => {
    await ownRows.write(pool, 'order');
    throw new Error('sold out');
  };
  const onError = () => (error, req, res, next) => res.send('<p>Sorry');
  const response = await (await serve(handler, { onError }))(newKey());
  assert.deepEqual([response.status, response.text, await ownRows.take()], [200, '<p>Sorry', []]);
});

test('an id that JSON in PostgreSQL cannot carry is a user too', async () => {
  for (const id of ['a\0', '\ud83d']) {
    const send = await serve((req, res) => res.json({}), { options: { principal: () => id } });
    const key = newKey();
    await send(key);
    assert.equal((await send(key)).headers.get('idempotent-replay'), 'true');
  }
});
