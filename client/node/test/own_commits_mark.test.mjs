// Own commits: each way to commit a write marks the key, and the mark does not disturb the handler.
import assert from 'node:assert/strict';
import { AsyncResource } from 'node:async_hooks';
import { execFileSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { test } from 'node:test';
import copyStreams from 'pg-copy-streams';
import Cursor from 'pg-cursor';
import { protect } from 'pg-idempotency';
import { marks, newPool, service, signal } from './own_commits.mjs';
import { inTransaction } from './rows.mjs';
import { effects, newKey, sqlRow } from './support.mjs';

const INSERT = "INSERT INTO effects VALUES ('marks')";
const ignore = () => {};
const outsideOfRequest = AsyncResource.bind((call) => call());

await sqlRow('CREATE TABLE marked (id integer)');
await sqlRow(`CREATE FUNCTION adds_effect() RETURNS void LANGUAGE sql AS $$${INSERT}$$`);
await sqlRow(`CREATE PROCEDURE commits() LANGUAGE plpgsql AS $$BEGIN ${INSERT}; COMMIT; END$$`);
await sqlRow('CREATE VIEW adding AS SELECT adds_effect()::text');
await sqlRow('CREATE ROLE stranger');
await sqlRow('GRANT INSERT ON effects TO stranger');

const shared = newPool();

// A deferrable constraint changes how one transaction works, which other files test meanwhile.
await sqlRow('CREATE DATABASE deferring_marks TEMPLATE template_with_keys');
const deferring = newPool({ database: 'deferring_marks' });
await deferring.query('CREATE TABLE marked (id integer UNIQUE DEFERRABLE INITIALLY DEFERRED)');

async function withClient(pool, work) {
  const client = await pool.connect();
  try {
    return await work(client);
  } finally {
    client.release();
  }
}

const inOrder =
  (...texts) =>
  (pool) =>
    withClient(pool, async (client) => {
      for (const text of texts) await client.query(text).catch(ignore);
    });

const called = (start) =>
  new Promise((resolve, reject) =>
    start((error, value) => (error ? reject(error) : resolve(value))),
  );

const WRITES = {
  'a statement with values': (pool) => pool.query('INSERT INTO effects VALUES ($1)', ['marks']),
  'a callback': (pool) => called((done) => pool.query(INSERT, done)),
  'a callback in the query': (pool) =>
    withClient(pool, (client) => called((callback) => client.query({ text: INSERT, callback }))),
  'a client from a callback': (pool) =>
    called((done) =>
      pool.connect((error, client, release) =>
        client.query('SELECT 1', () =>
          pool.query(INSERT, [], (failure) => done(failure, release())),
        ),
      ),
    ),
  'a named statement': (pool) => pool.query({ name: 'adds', text: INSERT }),
  EXECUTE: inOrder(`PREPARE adding AS ${INSERT}`, 'EXECUTE adding', 'DEALLOCATE adding'),
  'a function in a SELECT': (pool) => pool.query('/* a */ (SELECT adds_effect());'),
  'a named read of a view that writes': (pool) =>
    pool.query({ name: 'view', text: 'SELECT * FROM adding' }),
  'a transaction': inOrder('BEGIN', INSERT, 'commit;'),
  'a transaction in one text': (pool) => pool.query(`BEGIN; ${INSERT}; COMMIT`),
  'a statement after a rollback in one text': inOrder('BEGIN', `ROLLBACK; ${INSERT}`),
  'queries that are not awaited one by one': (pool) =>
    withClient(pool, (client) =>
      Promise.all(['BEGIN', INSERT, 'END'].map((one) => client.query(one))),
    ),
  'a procedure that commits': (pool) => pool.query('CALL commits()'),
  'a concurrent index': (pool) => pool.query('CREATE INDEX CONCURRENTLY ON marked (id)'),
  COPY: (pool) =>
    withClient(pool, (client) =>
      pipeline(
        Readable.from(['marks\n']),
        client.query(copyStreams.from('COPY effects FROM STDIN')),
      ),
    ),
  'a notification in a transaction': inOrder('BEGIN', 'NOTIFY marks', 'COMMIT'),
  'a client whose caller has lost its context': (pool) =>
    withClient(pool, (client) => outsideOfRequest(() => client.query(INSERT))),
};

const READS = {
  'a read': (pool) => pool.query("SELECT ';', $1::text", ['commit']),
  'a transaction that reads': inOrder('BEGIN; SET LOCAL work_mem = 1000', 'SELECT 1', 'COMMIT'),
  'an UPDATE of no rows': (pool) => pool.query('UPDATE marked SET id = 1 WHERE false'),
  'a rollback': inOrder('BEGIN', INSERT, 'NOTIFY marks', 'ROLLBACK', 'SELECT 1'),
  'the COMMIT of a failed transaction': inOrder('BEGIN', INSERT, 'SELECT 1 / 0', 'COMMIT'),
  'a statement that fails': inOrder('INSERT INTO marked VALUES (1 / 0)'),
  'a setting': inOrder('SET work_mem = 1000', 'SHOW work_mem', 'RESET work_mem', ''),
  'a cursor in a transaction': (pool) =>
    inTransaction(pool, async (client) => {
      const cursor = client.query(new Cursor('SELECT generate_series(1, 3)'));
      assert.equal((await cursor.read(2)).length, 2);
      await cursor.close();
    }),
};

for (const [name, work] of Object.entries(WRITES))
  test(`${name} marks the key`, async () =>
    assert.ok(await marks(() => work(shared), { pool: shared })));

for (const [name, work] of Object.entries(READS))
  test(`${name} leaves the key free`, async () =>
    assert.ok(!(await marks(() => work(shared), { pool: shared }))));

test('results and errors equal those without a key', async () => {
  const types = { getTypeParser: () => (text) => `<${text}>` };
  const pool = newPool({ database: 'deferring_marks', max: 1, types });
  const seen = [];
  const queries = [
    ['SELECT 1 AS one, true AS yes'],
    [{ text: 'SELECT $1::integer', rowMode: 'array' }, [2]],
    [{ name: 'named', text: 'SELECT 3' }],
    [{ name: 'named' }],
    [{ name: 'named' }],
    [{ name: 'broken', text: 'SELECT nothing' }],
    [{ name: 'broken', text: 'SELECT nothing' }],
    [{ text: 'SELECT 1', values: 'no array' }],
    ['INSERT INTO marked VALUES (1), (1)'],
    ['BEGIN'],
    ['INSERT INTO marked VALUES (1), (1)'],
    ['COMMIT'],
    ['BEGIN'],
    ['COMMIT'],
    ['COMMIT'],
  ];
  const shown = ({ command, rowCount, rows, fields }) => [command, rowCount, rows, fields.length];
  const { send } = service(
    async () => {
      const results = [];
      await withClient(pool, async (client) => {
        for (const query of queries) results.push(await client.query(...query).then(shown, String));
      });
      seen.push(results);
      return 500;
    },
    { pool },
  );
  assert.deepEqual([await send(), await send({}), await send()], ['500', '500', '500']);
  assert.deepEqual(seen[0], seen[1]);
  assert.deepEqual(seen[2], seen[1]);
});

test('a read and a commit take one round trip each, and after the mark nothing is added', async () => {
  const pool = newPool({ max: 1 });
  const trips = [];
  const { send } = service(
    ({ write }) =>
      withClient(pool, async (client) => {
        await client.query('SELECT 1'); // the first query on a connection asks for its state
        client.connection.on('commandComplete', ({ text }) => trips.push(text.split(' ')[0]));
        client.connection.prependListener('readyForQuery', () => trips.push('|'));
        await client.query('SELECT 1');
        await client.query('BEGIN');
        await write(client);
        await client.query('COMMIT');
        await write(client);
      }),
    { pool },
  );
  assert.equal(await send(), '201');
  const mark = 'SET SAVEPOINT SELECT COMMIT';
  assert.match(
    trips.join(' '),
    RegExp(`^SELECT SELECT \\| BEGIN \\| INSERT \\| ${mark} \\| INSERT \\|`),
  );
});

/**
 * Resolves with the first word of each reply that a query of a keyed handler gets from PostgreSQL.
 */
async function repliesTo(query, pool = shared) {
  const replies = [];
  const record = ({ text, code }) => replies.push(code ?? text.split(' ')[0]);
  const work = async (client) => {
    await client.query('SELECT 1'); // the first read on a connection looks for Citus
    client.connection.on('commandComplete', record).on('errorMessage', record);
    await client.query(query);
    client.connection.off('commandComplete', record).off('errorMessage', record);
  };
  await marks(() => withClient(pool, work), { pool });
  return replies.join(' ');
}

test('a plain read runs without the statements of the mark', async () => {
  for (const query of [
    { text: 'SELECT id FROM marked WHERE id = ANY ($1)', values: [[1]] },
    { text: 'SELECT id AS updated_at FROM marked', name: 'plain' },
    'select count(*) from "marked" where (id in (1, 2));',
    'WITH few AS (SELECT id FROM marked) SELECT * FROM few',
  ])
    assert.equal(await repliesTo(query), 'SELECT SELECT');
});

test('a read keeps the mark if the database has the catalog of Citus', async () => {
  await sqlRow('CREATE DATABASE like_citus TEMPLATE template_with_keys');
  await sqlRow('ALTER DATABASE like_citus SET allow_system_table_mods = on');
  const pool = newPool({ database: 'like_citus' });
  await pool.query('CREATE TABLE pg_catalog.pg_dist_object (force_delegation boolean)');
  assert.equal(await repliesTo('SELECT 1', pool), 'BEGIN SELECT SET SAVEPOINT SELECT COMMIT');
});

test('a query whose text shows that it may write runs only once', async () => {
  for (const query of [
    'SELECT public."adds_effect" ()',
    'SELECT FROM marked FOR UPDATE',
    'SELECT FROM marked FOR KEY SHARE',
    'SELECT 1 AS one INTO TEMPORARY copied',
    'WITH gone AS (DELETE FROM marked WHERE false) SELECT',
  ])
    assert.equal(await repliesTo(query), 'BEGIN SELECT SET SAVEPOINT SELECT COMMIT');
});

test('a client that was borrowed before the request is watched', async () => {
  const pool = newPool();
  protect(pool, { principal: ignore });
  await withClient(pool, async (client) =>
    assert.ok(await marks(({ write }) => write(client), { pool })),
  );
});

test('a transaction whose snapshot is older than the key commits and marks', async () => {
  const pool = newPool();
  protect(pool, { principal: ignore });
  await withClient(pool, async (client) => {
    await client.query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
    const work = ({ write }) => write(client).then(() => client.query('COMMIT'));
    assert.ok(await marks(work, { pool }));
  });
});

test('the connection outside of a full pool gets the setup of that pool', async () => {
  await sqlRow('CREATE ROLE doorman LOGIN NOINHERIT IN ROLE postgres');
  const pool = newPool({ max: 1, user: 'doorman' });
  pool.on('connect', (client) => client.query('SET ROLE postgres'));
  const { send, errors } = service(() => 201, { pool });
  await withClient(pool, async () => assert.deepEqual([await send(), errors], ['201', []]));
});

test('the callback of a request without a key does not mark the request that opened its socket', async () => {
  const pool = newPool();
  const isMarked = await marks(
    async () => {
      await Promise.all([1, 2, 3].map(() => pool.query('SELECT 1')));
      await outsideOfRequest(() =>
        called((done) => pool.query('SELECT 1', () => pool.query(INSERT, done))),
      );
    },
    { pool },
  );
  assert.ok(!isMarked);
});

const AWKWARD = {
  'SET LOCAL ROLE': ['SET LOCAL ROLE stranger', INSERT],
  'a search_path without our functions': [INSERT, "SET LOCAL search_path = ''"],
  'a transaction that becomes read-only after its write': [INSERT, 'SET TRANSACTION READ ONLY'],
};

for (const [name, texts] of Object.entries(AWKWARD)) {
  test(`${name} commits and marks, even if the pool has one connection`, async () => {
    const before = await effects('marks');
    const work = async ({ pool }) => {
      const { command } = await inTransaction(pool, async (client) => {
        for (const text of texts) await client.query(text);
      });
      assert.equal(command, 'COMMIT');
    };
    assert.ok(await marks(work, { pool: newPool({ max: 1 }) }));
    assert.equal(await effects('marks'), before + 1);
  });
}

for (const level of ['READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE']) {
  test(`parallel transactions with ${level} all commit`, async () => {
    const work = async ({ pool, write, name }) => {
      const written = [signal(), signal(), signal()];
      const one = (own) =>
        inTransaction(
          pool,
          (client) =>
            write(client)
              .then(own.resolve)
              .then(() => Promise.all(written)),
          `BEGIN ISOLATION LEVEL ${level}`,
        );
      await Promise.all(written.map(one));
      assert.equal(await effects(name), 3);
    };
    assert.ok(await marks(work, { pool: shared }));
  });
}

test('a deferred constraint can wait for a parallel transaction of the handler', async () => {
  const work = async ({ pool }) => {
    const [first, second] = [await pool.connect(), await pool.connect()];
    for (const client of [first, second])
      await client.query('BEGIN; INSERT INTO marked VALUES (7)');
    const waiting = second.query('COMMIT').catch(({ code }) => code);
    while (
      !(await sqlRow('SELECT FROM pg_locks WHERE pid = $1 AND NOT granted', second.processID))
    );
    await first.query('COMMIT');
    assert.equal(await waiting, '23505');
    for (const client of [first, second]) client.release();
  };
  assert.ok(await marks(work, { pool: deferring }));
});

test('markEffect() marks, also in a transaction that has the only connection', async () => {
  const work = ({ pool, markEffect }) => inTransaction(pool, markEffect);
  assert.ok(await marks(work, { pool: newPool({ max: 1 }) }));
});

test('markEffect() does nothing without a key, or in one transaction', async () => {
  const { send, errors } = service(({ markEffect }) => markEffect().then(() => 500), {
    pool: shared,
    atomic: true,
  });
  assert.deepEqual([await send({}), await send(), await send()], ['500', '500', '500']);
  assert.deepEqual(errors, []);
});

test('a further pool is watched, also on a database without our functions', async () => {
  const database = `other_${randomUUID().slice(0, 8)}`;
  await sqlRow(`CREATE DATABASE ${database} TEMPLATE template0`);
  const other = newPool({ database });
  await other.query('CREATE TABLE effects (name text)');
  const options = { pool: shared, pools: [shared, other] };
  const read = async () =>
    assert.deepEqual((await other.query('SELECT 1 AS one')).rows, [{ one: 1 }]);
  assert.ok(!(await marks(read, options)));
  assert.ok(await marks(({ write }) => write(other), options));
  assert.ok(await marks(() => other.query('TRUNCATE effects'), options));
});

test('the time limit of the driver ends a query, which still marks if it commits', async () => {
  const pool = newPool();
  const isMarked = await marks(
    async ({ name }) => {
      await withClient(pool, async (client) => {
        const blocker = await outsideOfRequest(() => shared.connect());
        await outsideOfRequest(() => blocker.query('SELECT pg_advisory_lock(68)'));
        const text = `INSERT INTO effects SELECT '${name}' FROM pg_advisory_xact_lock(68)`;
        await assert.rejects(client.query({ text, query_timeout: 20 }), /Query read timeout/);
        blocker.release(true);
        await client.query('SELECT 1');
      });
      assert.equal(await effects(name), 1);
    },
    { pool },
  );
  assert.ok(isMarked);
});

test('behind PgBouncer, a write marks and a read does not', async (t) => {
  const folder = join(process.env.PGHOST, '../pooler');
  execFileSync('tests/support/pgbouncer.sh', ['start', folder, `host=${process.env.PGHOST}`]);
  t.after(() => execFileSync('tests/support/pgbouncer.sh', ['stop', folder]));
  const pool = newPool({ host: folder, port: 6432 });
  assert.ok(await marks(({ write }) => write(), { pool }));
  assert.ok(await marks(({ write }) => inTransaction(pool, write), { pool }));
  assert.ok(!(await marks(() => pool.query('SELECT 1'), { pool })));
  assert.ok(await marks(() => pool.query('SELECT * FROM adding'), { pool }));
  const { send } = service(({ write }) => write(), { pool });
  const headers = { 'Idempotency-Key': newKey() };
  assert.deepEqual([await send(headers), await send(headers)], ['201', '201 replay']);
});
