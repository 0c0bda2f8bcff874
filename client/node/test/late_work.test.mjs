// Work that a handler does not wait for. If it is waiting when the response comes, it is finished
// first. If it begins later, it waits for the commit.
import assert from 'node:assert/strict';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { test } from 'node:test';
import copyStreams from 'pg-copy-streams';
import Cursor from 'pg-cursor';
import { hurry, ignore, inTransaction, newEvent, newRows } from './rows.mjs';
import { newKey, serve, sqlRow } from './support.mjs';

const rows = newRows();
const { write } = rows;

await sqlRow(`CREATE FUNCTION run(statement text) RETURNS void LANGUAGE plpgsql
  AS 'BEGIN EXECUTE statement; END'`);
let cursors = 0;
/**
 * Only the real COMMIT fills such a cursor. A deferred trigger would run at that of the handler.
 */
const atCommit = (pool, statement) =>
  pool.query(`DECLARE at_commit_${++cursors} CURSOR WITH HOLD FOR SELECT run($1)`, [statement]);

const inUse = (pool) => pool.totalCount - pool.idleCount;

test('transactions that wait for their turn at the response are committed with it', async () => {
  const send = await serve(async (req, res, pool) => {
    const clients = [await pool.connect(), await pool.connect(), await pool.connect()];
    clients.forEach(async (client, n) => {
      await client.query('BEGIN');
      await write(client, `job ${n}`);
      const commit = client.query('COMMIT');
      if (n === 0) res.status(201).json({});
      await commit;
      client.release();
    });
  });
  const { status } = await send(newKey());
  assert.deepEqual([status, await rows.take()], [201, ['job 0', 'job 1', 'job 2']]);
});

const READ = `SELECT FROM effects WHERE name = '${rows.prefix}order'`;
/** Each resolves with the rows that it finds. The client was taken before the response. */
const readers = {
  'a query of the pool': async (pool) => (await pool.query(READ)).rows,
  'a query with a callback': (pool) =>
    new Promise((resolve) => pool.query(READ, (error, result) => resolve(result?.rows))),
  'a new client': async (pool) => {
    let found;
    await inTransaction(pool, async (client) => (found = await client.query(READ)));
    return found.rows;
  },
  'an earlier client': async (pool, client) => (await client.query(READ)).rows,
  'a cursor': (pool, client) => client.query(new Cursor(READ)).read(9),
};
for (const [kind, read] of Object.entries(readers)) {
  test(`after the response, ${kind} sees the committed rows`, async () => {
    let late;
    const send = await serve(async (req, res, pool, original) => {
      const client = await pool.connect();
      await write(pool, 'order');
      await atCommit(pool, 'SELECT pg_sleep(0.05)');
      res.status(201).json({});
      late = nextTurn().then(async () => {
        const found = await read(pool, client);
        client.release();
        await nextTurn();
        return { found: found.length, inUse: inUse(original) };
      });
    });
    await send(newKey());
    assert.deepEqual([await late, await rows.take()], [{ found: 1, inUse: 0 }, ['order']]);
  });
}

test('a client from before the response can run a transaction after it', async () => {
  let late;
  const send = await serve(async (req, res, pool) => {
    const client = await pool.connect();
    res.status(202).json({});
    late = nextTurn().then(async () => {
      const queries = ['BEGIN', rows.sql('lost'), 'ROLLBACK', 'BEGIN', rows.sql('job'), 'COMMIT'];
      await Promise.all(queries.map((query) => client.query(query)));
      client.release();
    });
  });
  await send(newKey());
  await late;
  assert.deepEqual(await rows.take(), ['job']);
});

test('later work does not run if the commit meets a conflict', async () => {
  const late = [];
  const send = await serve(async (req, res, pool) => {
    const conflict = "DO $$ BEGIN PERFORM pg_sleep(0.05); RAISE SQLSTATE '40001'; END $$";
    await atCommit(pool, conflict);
    res.status(201).json({});
    late.push(
      nextTurn()
        .then(() => write(pool, 'job'))
        .catch((error) => error.message),
    );
  });
  await send(newKey());
  assert.match((await Promise.all(late))[0], /has ended/);
  assert.deepEqual(await rows.take(), []);
});

test('the rest of a transaction that an error has rolled back does not run', async () => {
  const responded = newEvent();
  let rest;
  const send = await serve(async (req, res, pool) => {
    const client = await pool.connect();
    await client.query('BEGIN');
    await write(client, 'debit');
    rest = responded.happened.then(() => write(client, 'credit'));
    throw new Error('another task has failed');
  });
  await send(newKey());
  responded.happen();
  await assert.rejects(rest, /has ended/);
  assert.deepEqual(await rows.take(), []);
});

test('a cursor that was left open does not pretend that its rows have ended', async () => {
  let cursor;
  const send = await serve(async (req, res, pool) => {
    const client = await pool.connect();
    cursor = client.query(new Cursor('SELECT generate_series(1, 9)'));
    await cursor.read(1);
    client.release();
    res.status(201).json({});
  });
  assert.equal((await send(newKey())).status, 201);
  await assert.rejects(cursor.read(1), /closed at the end of its request/);
});

test('a cursor that the handler may still read is never cut short by a commit', async (t) => {
  hurry(t);
  const send = await serve(async (req, res, pool) => {
    await write(pool, 'order');
    await (await pool.connect()).query(new Cursor('SELECT generate_series(1, 9)')).read(1);
    res.status(201).json({});
  });
  assert.match((await send(newKey())).json.error, /did not end a cursor or a COPY/);
  assert.deepEqual(await rows.take(), []);
});

test('a COPY that the handler never ends fails the request', async (t) => {
  hurry(t);
  const send = await serve(async (req, res, pool) => {
    const copy = (await pool.connect()).query(copyStreams.from('COPY effects FROM STDIN'));
    copy.on('error', ignore).write(`${rows.prefix}line\n`);
    res.status(201).json({});
  });
  const { json } = await send(newKey());
  assert.match(json.error, /did not end a cursor or a COPY/);
  assert.deepEqual(await rows.take(), []);
});
