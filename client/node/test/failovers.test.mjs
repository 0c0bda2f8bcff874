// What the conformance rules about failovers cannot see: waits that a deadline must not end, Knex,
// requests without a key, and the spare connection.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import knex from 'knex';
import pg from 'pg';
import { newPool, service, signal } from './own_commits.mjs';
import { sqlRow } from './support.mjs';

const TIMEOUT = 2000;
const LONG_WAIT = { query_timeout: TIMEOUT, options: '-c lock_timeout=1h' };
const TURN_READ_ONLY = 'SET default_transaction_read_only = on';

/** From now on, nothing that this client sends arrives. */
function silence({ connection }) {
  connection.stream.write = () => true;
}

function newKnex(t, config) {
  const db = knex({ client: 'pg', pool: { min: 0, max: 1 }, log: { warn() {} }, ...config });
  t.after(() => db.destroy());
  return db;
}

for (const atomic of [true, false]) {
  test(`atomic: ${atomic}: a silent connection does not cost the wait for a key`, async (t) => {
    const db = newKnex(t, { connection: { ...LONG_WAIT } });
    const { send } = service(() => db.raw('SELECT 1'), { pools: db, atomic });
    assert.equal(await send(), '201');
    const client = await db.client.acquireConnection();
    silence(client);
    await db.client.releaseConnection(client);
    assert.equal(await send(), '201 replay');
  });

  test(`atomic: ${atomic}: a claim waits for a key beyond query_timeout`, async () => {
    const [started, finish] = [signal(), signal()];
    const hold = () => {
      started.resolve();
      return finish;
    };
    const first = service(hold, { atomic: true });
    const response = first.send();
    await started;
    const name = `waiter ${first.key}`;
    const pool = newPool({ ...LONG_WAIT, application_name: name });
    const retry = service(() => 201, { pool, atomic }).send({ 'Idempotency-Key': first.key });
    const waiter = `SELECT FROM pg_stat_activity
      WHERE application_name = $1 AND wait_event_type = 'Lock'`;
    while (!(await sqlRow(waiter, name))) await sleep(20);
    let discards = 0;
    pool.on('remove', () => discards++);
    await sleep(TIMEOUT + 300);
    finish.resolve();
    assert.deepEqual([await response, await retry, discards], ['201', '201 replay', 0]);
  });

  test(`atomic: ${atomic}: a session can end together with its login`, async (t) => {
    const pool = new pg.Pool().on('error', () => {});
    t.after(() => pool.end());
    const { send } = service(({ write }) => write(), { pool, atomic });
    pool.once('acquire', ({ connection }) =>
      process.nextTick(() => connection.stream.destroy(new Error('the session has ended'))),
    );
    assert.equal(await send(), '201');
  });

  test(`atomic: ${atomic}: a read-only connection of Knex is replaced`, async (t) => {
    const db = newKnex(t, { connection: {} });
    await db.raw(TURN_READ_ONLY);
    const write = ({ name }) => db('effects').insert({ name });
    const { send, rows, runs } = service(write, { pools: db, atomic });
    assert.deepEqual([await send(), await rows(), runs()], ['201', 1, 1]);
  });
}

test('a reply that arrives while the event loop is blocked is in time', async () => {
  const pool = newPool({ query_timeout: TIMEOUT });
  const { send } = service(() => 201, { pool });
  await send();
  const client = await pool.connect();
  const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, TIMEOUT + 300);
  pool.once('acquire', () => setImmediate(block));
  client.release();
  assert.deepEqual([await send(), client.connection.stream.destroyed], ['201 replay', false]);
});

test('a request ends if its handler has dropped a client with a silent query', async (t) => {
  const log = t.mock.method(console, 'error', () => {});
  const drop = async ({ pool }) => {
    const client = await pool.connect();
    silence(client);
    client.query({ text: 'SELECT 1', query_timeout: 3_600_000 }).catch(() => {});
    await sleep(10);
    client.release(true);
    return 500;
  };
  const { send, runs } = service(drop, { pool: newPool(LONG_WAIT), atomic: true });
  assert.deepEqual([await send(), runs()], ['503 service_unavailable', 1]);
  assert.match(log.mock.calls.map((call) => call.arguments[0]).join(), /statement_timeout/);
});

test("a write in the handler's own read-only transaction costs no connection", async () => {
  const writeInVain = async ({ pool, write }) => {
    const client = await pool.connect();
    await client.query('BEGIN READ ONLY');
    await write(client).catch(() => client.query('ROLLBACK'));
    client.release();
  };
  const { send, pool } = service(writeInVain, { atomic: true });
  assert.deepEqual([await send(), pool.totalCount], ['201', 1]);
});

for (const limit of [{ maxUses: 1 }, { maxLifetimeSeconds: 1e-6 }]) {
  test(`the spare connection follows ${Object.keys(limit)}`, async () => {
    const { send, pool } = service(() => 201, { pool: newPool({ max: 1, ...limit }) });
    const held = await pool.connect();
    let logins = 0;
    pool.on('connect', () => logins++);
    const seen = [await send(), logins > 1];
    held.release();
    assert.deepEqual(seen, ['201', true]);
  });
}

test('the spare connection renews the settings of Knex', async (t) => {
  let name = 'old';
  const connection = (given = name) => ({
    application_name: given,
    expirationChecker: () => given !== name,
  });
  const names = [];
  const afterCreate = (client, done) => {
    names.push(client.connectionParameters.application_name);
    done();
  };
  const db = newKnex(t, { connection, pool: { min: 0, max: 1, afterCreate } });
  const { send } = service(() => 201, { pools: db });
  const held = await db.client.acquireConnection();
  name = 'new';
  const seen = [await send(), names[1]];
  await db.client.releaseConnection(held);
  assert.deepEqual(seen, ['201', 'new']);
});

/**
 * A service whose close has to wait for a lock on its key, until the test calls unlock().
 * @param {pg.Pool} pool
 */
async function withBlockedClose(pool) {
  const blocker = await newPool().connect();
  const { send, key, drain } = service(
    async ({ write }) => {
      await write();
      await blocker.query('BEGIN');
      await blocker.query('SELECT FROM idempotency_keys WHERE key = $1 FOR UPDATE', [key]);
    },
    { pool },
  );
  const waiter = `SELECT xact_start::text AS start FROM pg_stat_activity
    WHERE $1 = ANY (pg_blocking_pids(pid))`;
  return {
    send,
    drain,
    retry: () => service(() => 202).send({ 'Idempotency-Key': key }),
    unlock: () => blocker.query('COMMIT').then(() => blocker.release()),
    /** Resolves with the time at which the waiting transaction began. */
    async waitingClose() {
      for (; ; await sleep(20)) {
        const row = await sqlRow(waiter, blocker.processID);
        if (row) return row.start;
      }
    },
  };
}

const SHORT_WAIT = { options: '-c idempotency.wait_timeout=100ms' };

test('pool.end() waits for a close that a lock delays beyond wait_timeout', async () => {
  const pool = new pg.Pool(SHORT_WAIT);
  const { send, waitingClose, unlock, retry } = await withBlockedClose(pool);
  const response = send();
  await waitingClose();
  await Promise.all([pool.end(), sleep(500).then(unlock)]);
  assert.deepEqual([await response, await retry()], ['201', '201 replay']);
});

test('with query_timeout, a delayed close is repeated, and drain() waits for it', async () => {
  const pool = newPool({ ...SHORT_WAIT, query_timeout: 3_600_000 });
  const { send, waitingClose, unlock, drain, retry } = await withBlockedClose(pool);
  const response = send();
  const firstTry = await waitingClose();
  while ((await waitingClose()) === firstTry) await sleep(20);
  await Promise.all([drain(), unlock()]);
  assert.deepEqual([await response, await retry()], ['201', '201 replay']);
});
