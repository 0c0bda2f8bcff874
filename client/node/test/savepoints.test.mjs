// A success has committed exactly what its handler would have committed without the package. If
// that is impossible, the request fails and commits nothing.
import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { test } from 'node:test';
import { drizzle } from 'drizzle-orm/node-postgres';
import pg from 'pg';
import copyStreams from 'pg-copy-streams';
import { ignore, inTransaction, newRows } from './rows.mjs';
import { newKey, serve } from './support.mjs';

const rows = newRows();
const { sql, write } = rows;
const FAIL = 'SELECT 1 / 0';

/**
 * Runs a handler with a key. Its request has to end with this status and these rows.
 * @param {(pool: pg.Pool, client: pg.PoolClient) => Promise<unknown>} work
 * @param {{ names: string[], status: number, error?: RegExp, responds?: number }} expected
 */
async function check(work, { names, status, error = /^$/, responds = 201 }) {
  const send = await serve(async (req, res, pool) => {
    const client = await pool.connect();
    await work(pool, client);
    client.release();
    res.status(responds).json({});
  });
  const response = await send(newKey());
  assert.match(response.json.error ?? '', error);
  assert.deepEqual([response.status, await rows.take()], [status, names]);
}
const commits = (names, work) => check(work, { names, status: 201 });
const fails = (error, work) => check(work, { names: [], status: 500, error });

/** Sends queries one after the other, and catches their errors. */
async function attempt(client, ...queries) {
  for (const query of queries) await client.query(query).catch(ignore);
}

test('a caught error in a nested transaction keeps the outer one', () =>
  commits(['line', 'order'], (pool) =>
    drizzle(pool).transaction(async (outer) => {
      await outer.execute(sql('order'));
      const optional = outer.transaction(async (inner) => {
        await inner.execute(sql('bonus'));
        await inner.execute(FAIL);
      });
      await assert.rejects(optional);
      await outer.execute(sql('line'));
    }),
  ));

test('COMMIT of a failed transaction rolls back, and says so', () =>
  commits(['before'], async (pool, client) => {
    await attempt(client, sql('before'), 'BEGIN', sql('lost'), FAIL);
    assert.equal((await client.query('COMMIT')).command, 'ROLLBACK');
  }));

test('statements that a client sends without waiting keep their order', () =>
  commits(['kept'], (pool, client) => {
    const queries = ['BEGIN', sql('lost'), FAIL, 'COMMIT', 'BEGIN', sql('kept'), 'COMMIT'];
    return Promise.allSettled(queries.map((query) => client.query(query)));
  }));

test('a write waits for a transaction that runs beside it and fails', () =>
  commits(['order'], async (pool) => {
    let order;
    const bonus = inTransaction(pool, async (client) => {
      await write(client, 'bonus');
      order = write(pool, 'order');
      await attempt(client, 'SELECT 1');
      await client.query(FAIL);
    });
    await assert.rejects(bonus);
    await order;
  }));

test('a write that a transaction waits for is committed with it', () =>
  commits(['audit', 'order'], async (pool, client) => {
    await attempt(client, 'BEGIN', sql('order'));
    await write(pool, 'audit');
    await client.query('COMMIT');
  }));

const sideEffects = {
  'an INSERT': sql('audit'),
  'a SELECT that writes': `WITH audit AS (${sql('audit')}) SELECT 1`,
  'a notification': "SELECT pg_notify('orders', '')",
};
for (const [kind, statement] of Object.entries(sideEffects)) {
  test(`a rollback that would undo ${kind} of the pool fails the request`, () =>
    fails(/would undo a write from outside/, async (pool, client) => {
      await attempt(client, 'BEGIN', sql('bonus'));
      await pool.query(statement);
      await attempt(client, 'ROLLBACK', sql('order'));
    }));
}

test('ROLLBACK TO that would undo a write of the pool fails the request', () =>
  fails(/would undo a write from outside/, async (pool, client) => {
    await attempt(client, 'BEGIN', 'SAVEPOINT a', sql('bonus'));
    await write(pool, 'audit');
    await attempt(client, 'ROLLBACK TO a', 'COMMIT');
  }));

test('a rollback that would undo a committed inner transaction fails the request', () =>
  fails(/would undo a write from outside/, async (pool, client) => {
    await attempt(client, 'BEGIN', sql('bonus'));
    await inTransaction(pool, (inner) => write(inner, 'audit'));
    await client.query('ROLLBACK');
  }));

test('a read of the pool does not keep a transaction from rolling back', () =>
  commits(['order'], async (pool, client) => {
    await attempt(client, 'BEGIN', sql('bonus'));
    await pool.query('SELECT count(*) FROM effects');
    await attempt(client, 'ROLLBACK', sql('order'));
  }));

test('a write of the pool outlives a transaction that has already failed', () =>
  commits(['audit'], async (pool, client) => {
    await attempt(client, 'BEGIN', sql('bonus'), FAIL);
    await write(pool, 'audit');
    await assert.rejects(write(client, 'late'), { code: '25P02' });
    await client.query('COMMIT');
  }));

test('a write that a read-only transaction keeps out fails the request', () =>
  fails(/read-only/, async (pool, client) => {
    await client.query('BEGIN READ ONLY');
    await attempt(pool, sql('audit'));
    await attempt(client, 'COMMIT');
  }));

test('an error response stays as it is after a rollback has undone a write of the pool', () =>
  check(
    async (pool, client) => {
      await attempt(client, 'BEGIN', sql('order'));
      await write(pool, 'audit');
      await client.query('ROLLBACK');
    },
    { responds: 409, status: 409, names: [] },
  ));

test('an error response fails if the handler may have missed the undone write', () =>
  check(
    async (pool, client) => {
      await attempt(client, 'BEGIN', sql('bonus'));
      await write(pool, 'order');
      await attempt(client, 'ROLLBACK', 'SELECT count(*) FROM effects');
    },
    { responds: 404, status: 500, names: [], error: /would undo a write/ },
  ));

test('a refusal commits no write that was waiting when the handler threw', async () => {
  let waiting;
  const send = await serve(async (req, res, pool) => {
    await attempt(await pool.connect(), 'BEGIN', sql('order'));
    waiting = Promise.allSettled([1, 2, 3].map((n) => write(pool, `audit ${n}`)));
    throw Object.assign(new Error('sold out'), { status: 409 });
  });
  const { status } = await send(newKey());
  await waiting;
  assert.deepEqual([status, await rows.take()], [409, []]);
});

test('a client that was released with an error runs nothing more', () =>
  commits([], async (pool, client) => {
    await attempt(client, 'BEGIN', sql('debit'));
    client.release(true);
    await attempt(client, sql('credit'), 'COMMIT');
  }));

test('clients that are in use together keep their properties apart', () =>
  commits([], async (pool, client) => {
    const [isOpen, isDone] = [Symbol('isOpen'), Symbol('isDone')];
    client[isOpen] = true;
    const other = await pool.connect();
    assert.equal(other[isOpen], undefined);
    other[isOpen] = false;
    Object.defineProperty(other, isDone, { value: true });
    other.release();
    assert.deepEqual([client[isOpen], client[isDone]], [true, undefined]);
  }));

test('a connection keeps its properties for the next request, but not a wrapped query()', async () => {
  const handler = async (req, res, pool) => {
    const client = await pool.connect();
    const { query } = client;
    let count = 0;
    client.query = (...args) => ++count && query.apply(client, args);
    if (!client.hasPrepared) await client.query('PREPARE one AS SELECT 1');
    client.hasPrepared = true;
    await client.query('EXECUTE one');
    res.json({ count });
    client.release();
  };
  const send = await serve(handler, { poolOptions: { max: 1 } });
  const [first, second] = [await send(newKey()), await send(newKey())];
  assert.deepEqual([first.json, second.json], [{ count: 2 }, { count: 1 }]);
});

for (const rest of [['COMMIT'], [sql('credit'), 'ROLLBACK']]) {
  test(`a client that was released in its transaction cannot go on to ${rest.at(-1)}`, () =>
    fails(/Release it after COMMIT.*atomic: false/, async (pool, client) => {
      await attempt(client, 'BEGIN', sql('debit'));
      client.release();
      await attempt(client, ...rest);
    }));
}

test('a client can be released before its COMMIT has run, or before its ROLLBACK', () =>
  commits(['after', 'kept'], async (pool, client) => {
    await attempt(client, 'BEGIN', sql('kept'));
    await Promise.all([client.query('COMMIT'), client.release()]);
    await client.query(sql('after'));
    const other = await pool.connect();
    await attempt(other, 'BEGIN', sql('lost'));
    other.release();
    await other.query('ROLLBACK');
  }));

const LIMITS = {
  'a failed statement after many writes': [...Array(51).fill(sql('many')), FAIL],
  'a procedure that commits': ['DO $$ BEGIN COMMIT; END $$'],
  VACUUM: ['VACUUM effects'],
  'an isolation level in BEGIN': ['BEGIN ISOLATION LEVEL SERIALIZABLE', 'COMMIT'],
  'an isolation level after BEGIN': [
    'BEGIN',
    'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE',
    'COMMIT',
  ],
  'a syntax error after a COMMIT in one text': ['BEGIN; COMMIT; SELEC'],
};
for (const [limit, queries] of Object.entries(LIMITS)) {
  test(`the error for ${limit} names the rule that lifts the limit`, () =>
    fails(/atomic: false/, (pool, client) => attempt(client, ...queries)));
}

const circular = {};
circular.self = circular;
const brokenQueries = {
  'values that are no array': { text: 'SELECT $1', values: 'a' },
  'a value that cannot be sent': { text: 'SELECT $1', values: [circular] },
  'a COPY without a stream': 'COPY effects FROM STDIN',
};
for (const [kind, query] of Object.entries(brokenQueries)) {
  test(`a query with ${kind} undoes no other write`, () =>
    commits(['a', 'b', 'c'], async (pool) => {
      await attempt(pool, sql('a'), sql('b'));
      await assert.rejects(pool.query(query));
      await attempt(pool, FAIL, sql('c'));
    }));
}

test('a query that the driver refuses does not fail its transaction', () =>
  commits(['order'], (pool, client) =>
    attempt(client, 'BEGIN', sql('order'), { text: 'SELECT $1', values: 'a' }, 'COMMIT'),
  ));

/** @param {string} lines */
const copy = (client, lines) =>
  pipeline(Readable.from([lines]), client.query(copyStreams.from('COPY effects FROM STDIN')));

test('a failed COPY undoes only itself', () =>
  commits(['after', 'before', 'copied'], async (pool, client) => {
    await write(client, 'before');
    await copy(client, `${rows.prefix}copied\n`);
    await assert.rejects(copy(client, `${rows.prefix}lost\ntwo\tcolumns\n`));
    await write(client, 'after');
  }));

test('a failed COPY fails its transaction', () =>
  commits([], async (pool, client) => {
    await attempt(client, 'BEGIN', sql('lost'));
    await assert.rejects(copy(client, 'two\tcolumns\n'));
    await client.query('COMMIT');
  }));

test('BEGIN counts in a text with several statements', () =>
  commits([], (pool, client) =>
    attempt(client, "BEGIN; SET LOCAL lock_timeout = '5s'", sql('lost'), 'ROLLBACK'),
  ));

test('a text with whole transactions has the effect and the results of its statements', () =>
  commits(['a', 'c'], async (pool) => {
    const text = `BEGIN; ${sql('a')}; COMMIT; ${sql('b')}; /* no */ ROLLBACK; ${sql('c')};`;
    const commands = (await pool.query(text)).map(({ command }) => command);
    assert.deepEqual(commands, ['BEGIN', 'INSERT', 'COMMIT', 'INSERT', 'ROLLBACK', 'INSERT']);
  }));

test('COMMIT in a text does not commit a refusal', () =>
  check((pool) => pool.query(`${sql('order')}; -- done\nCOMMIT`), {
    responds: 409,
    status: 409,
    names: [],
  }));

test('words in literals, comments and functions are no transaction control', () =>
  commits(['order'], async (pool) => {
    await pool.query(`${sql('order')}; SELECT '; ROLLBACK', E'\\'; ROLLBACK', 1 AS "; ROLLBACK",
      $a$; ROLLBACK $$; ROLLBACK $a$ /* /* */ ; ROLLBACK */ -- ; ROLLBACK
      ; CREATE OR REPLACE FUNCTION pg_temp.one() RETURNS integer LANGUAGE sql
      BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; END; PREPARE two AS SELECT 2; DEALLOCATE two`);
  }));

const unknownControl = {
  'COMMIT AND CHAIN': (client) => client.query('COMMIT AND CHAIN'),
  'PREPARE TRANSACTION': (client) => client.query("PREPARE TRANSACTION 'a'"),
  'COMMIT in a Query object': (client) =>
    new Promise((resolve) => client.query(new pg.Query('COMMIT'), resolve)),
};
for (const [kind, send] of Object.entries(unknownControl)) {
  test(`${kind} fails the request, even if the handler catches that`, () =>
    fails(/cannot become a savepoint/, async (pool, client) => {
      await attempt(client, sql('order'), 'BEGIN');
      await send(client).catch(ignore);
    }));
}

test('a transaction that cannot begin fails the request, even if the handler catches that', () =>
  fails(/ISOLATION LEVEL/, (pool, client) =>
    attempt(client, sql('a'), 'BEGIN ISOLATION LEVEL SERIALIZABLE', sql('b'), 'COMMIT'),
  ));

for (const name of ['operation', 'statement', 'handler_1']) {
  test(`a handler can name a savepoint "${name}", and cannot reach ours`, () =>
    commits(['a', 'b'], async (pool, client) => {
      await write(client, 'a');
      await assert.rejects(client.query(`ROLLBACK TO ${name}`), { code: '25P01' });
      await client.query('BEGIN');
      await assert.rejects(client.query(`ROLLBACK TO ${name}`), { code: '3B001' });
      await attempt(client, 'ROLLBACK', 'BEGIN', sql('b'), `SAVEPOINT ${name}`, sql('lost'));
      await attempt(client, `ROLLBACK TO "${name}"`, 'COMMIT');
      await attempt(client, 'BEGIN', sql('lost'), `SAVEPOINT ${name}`, 'ROLLBACK');
    }));
}
