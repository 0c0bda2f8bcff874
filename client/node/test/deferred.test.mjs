// The check of deferred constraints: what it costs, and where it works. commits.test.mjs has more
// about the places at which it runs.
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import pg from 'pg';
import { install } from 'pg-idempotency';
import { codeOf, inTransaction } from './rows.mjs';
import { newKey, serve, sqlRow } from './support.mjs';

const pools = [];
after(() => Promise.all(pools.map((pool) => pool.end())));

const tree = (name, constraint = `${name}_parent`) => `CREATE TABLE ${name} (id integer UNIQUE,
  parent integer CONSTRAINT ${constraint} REFERENCES ${name} (id) INITIALLY DEFERRED)`;
const orphan = (table) => `INSERT INTO ${table} VALUES (NULL, -1)`;

await sqlRow('CREATE ROLE deferred_owner LOGIN IN ROLE pg_monitor');

/** An empty database with a service. Its owner cannot install the extension. */
async function newService(database, user) {
  await sqlRow(`CREATE DATABASE ${database} OWNER deferred_owner`);
  const admin = new pg.Pool({ database, user, max: 1 });
  pools.push(admin);
  let work;
  let trips = 0;
  const send = await serve(
    async (req, res, pool) => res.json({ result: await work(pool, () => trips) }),
    {
      poolOptions: { database, user, max: 1, Client: countingClient(() => trips++) },
    },
  );
  /** Resolves with the result of a handler, or with the message of the error of its request. */
  async function run(handler, key) {
    work = handler;
    const { json } = await send(key);
    return json.error ?? json.result;
  }
  /** Expects a result with and without a key. */
  async function check(expected, handler) {
    for (const key of [newKey(), undefined]) assert.deepEqual(await run(handler, key), expected);
  }
  return { admin, run, check };
}

function countingClient(onTrip) {
  return class extends pg.Client {
    constructor(options) {
      super(options);
      this.connection.prependListener('readyForQuery', onTrip);
    }
  };
}

const installations = {
  'the extension': await newService('deferred_extension'),
  'the SQL-only installation': await newService('deferred_sql_only', 'deferred_owner'),
};
const empty = await newService('deferred_empty');
for (const { admin } of Object.values(installations)) await install(admin);

for (const [name, { admin, run, check }] of Object.entries(installations)) {
  test(`${name}: a constraint that the handler creates is checked`, () =>
    check(['23503', '23503'], async (pool) => {
      const codes = [await codeOf(pool.query(`${tree('own')}; ${orphan('own')}`))];
      await pool.query(`/* first */ ${tree('own')}`);
      codes.push(await codeOf(pool.query(orphan('own'))));
      await pool.query('DROP TABLE own');
      return codes;
    }));

  test(`${name}: a constraint that was created just before the request is checked`, async () => {
    await check('ok', (pool) => codeOf(pool.query('SELECT 1')));
    await admin.query(`${tree('tree')}; GRANT ALL ON tree TO pg_monitor`);
    await check('23503', (pool) => codeOf(pool.query(orphan('tree'))));
  });

  test(`${name}: each form of a query is checked, and keeps its result`, () =>
    check(
      [
        ['23503', '23503', '23503', '23503', '23503'],
        ['INSERT', 1, [{ parent: null }]],
        [null, []],
      ],
      async (pool) => {
        const named = { name: 'orphan', text: orphan('tree') };
        const hidden = `WITH added AS (${orphan('tree')}) SELECT 1`;
        const codes = [];
        for (const query of [
          named,
          named,
          hidden,
          `SELECT 1; ${orphan('tree')}`,
          { text: orphan('tree'), rows: 5 },
        ])
          codes.push(await codeOf(pool.query(query)));
        const added = await pool.query('INSERT INTO tree VALUES ($1) RETURNING parent', [null]);
        const nothing = await pool.query('-- only a comment');
        return [
          codes,
          [added.command, added.rowCount, added.rows],
          [nothing.command, nothing.rows],
        ];
      },
    ));

  test(`${name}: a check takes no round trip`, async () => {
    const handler = async (pool, trips) => {
      const named = { name: 'read', text: 'SELECT 1' };
      await pool.query(named);
      const before = trips();
      await pool.query(named);
      await pool.query('SELECT $1::integer', [1]);
      await pool.query('INSERT INTO tree VALUES (NULL)');
      await inTransaction(pool, (client) => client.query('INSERT INTO tree VALUES (NULL)'));
      return trips() - before;
    };
    assert.equal(await run(handler, newKey()), 6);
  });

  test(`${name}: a role without privileges on our schema is checked`, () =>
    check(['ok', '23503'], async (pool) => {
      await pool.query('SET LOCAL ROLE pg_monitor');
      return [
        await codeOf(pool.query('INSERT INTO tree VALUES (NULL)')),
        await codeOf(pool.query(orphan('tree'))),
      ];
    }));

  test(`${name}: two constraints of one name keep their own modes`, async () => {
    await admin.query(`${tree('late', 'namesake')};
      CREATE TABLE early (id integer CONSTRAINT namesake UNIQUE DEFERRABLE INITIALLY IMMEDIATE)`);
    await check(['23503', 'ok', '23505'], async (pool) => {
      const codes = [await codeOf(pool.query(orphan('late')))];
      await pool.query('INSERT INTO late VALUES (NULL)');
      await pool.query('INSERT INTO early VALUES (NULL)');
      await inTransaction(pool, async (client) => {
        codes.push(await codeOf(client.query(orphan('late'))));
        codes.push(await codeOf(client.query('INSERT INTO early VALUES (1), (1)')));
      });
      return codes;
    });
  });

  test(`${name}: SET CONSTRAINTS ends with its transaction, also for tables that were not written`, async () => {
    await admin.query('CREATE TABLE places (id integer UNIQUE DEFERRABLE INITIALLY IMMEDIATE)');
    const codeInTransaction = async (pool, text) => {
      const client = await pool.connect();
      await client.query('BEGIN');
      const code = await codeOf(client.query(text));
      await client.query('ROLLBACK');
      client.release();
      return code;
    };
    const TWICE = 'INSERT INTO places VALUES (1), (1)';
    await check(['23505', '23505', 'ok'], async (pool) => {
      await pool.query('INSERT INTO places VALUES (NULL)');
      const codes = [await codeInTransaction(pool, TWICE)];
      await inTransaction(pool, (client) => client.query('SET CONSTRAINTS ALL DEFERRED'));
      codes.push(await codeInTransaction(pool, TWICE));
      await pool.query('SET CONSTRAINTS tree_parent IMMEDIATE');
      return [...codes, await codeInTransaction(pool, orphan('tree'))];
    });
  });

  test(`${name}: the handler can catch any error of its own constraint trigger`, async () => {
    await admin.query(`CREATE TABLE guarded (id integer);
      CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE insufficient_privilege; END';
      CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON guarded INITIALLY DEFERRED
      FOR EACH ROW EXECUTE FUNCTION refuse()`);
    await check('42501', (pool) => codeOf(pool.query('INSERT INTO guarded VALUES (1)')));
  });

  test(`${name}: untouched tables cause no searches in the catalogs`, async () => {
    const SEARCHES = `SELECT sum(pg_stat_get_xact_numscans(indexrelid))::integer AS count FROM pg_index
      WHERE indrelid IN ('pg_trigger'::regclass, 'pg_constraint'::regclass)`;
    const handler = async (pool) => {
      const before = (await pool.query(SEARCHES)).rows[0].count;
      for (let n = 0; n < 4; n++) await pool.query('SELECT 1');
      await pool.query('INSERT INTO tree VALUES (NULL)');
      return (await pool.query(SEARCHES)).rows[0].count - before;
    };
    const untouched = 400;
    for (let n = 0; n < untouched; n++) await admin.query(tree(`other_${n}`));
    // The count varies with the transactions of other tests, and with the earlier writes of this
    // session. The suite cost has a server of its own, and compares exact counts.
    await run(handler, newKey()); // fills the caches
    const searches = await run(handler, newKey());
    assert.ok(searches < untouched, `${searches} searches beside ${untouched} untouched tables`);
  });
}

test('without a key, a database needs none of our functions', async () => {
  const { admin, run } = empty;
  await admin.query(tree('tree'));
  assert.equal(await run((pool) => codeOf(pool.query(orphan('tree')))), '23503');
});

test('a check that cannot run fails the request, and the next one finds its way', async () => {
  const { admin, run } = await newService('deferred_revoked');
  await install(admin);
  await admin.query(`${tree('tree')}; GRANT USAGE ON SCHEMA idempotency TO PUBLIC`);
  const handler = async (pool) => {
    await codeOf(pool.query('SET LOCAL ROLE pg_monitor'));
    return codeOf(pool.query('SELECT 1'));
  };
  assert.equal(await run(handler, newKey()), 'ok');
  await admin.query('REVOKE USAGE ON SCHEMA idempotency FROM PUBLIC');
  assert.match(await run(handler, newKey()), /permission denied for schema idempotency/);
  assert.equal(await run(handler, newKey()), 'ok');

  await admin.query('ALTER SCHEMA idempotency RENAME TO moved');
  await run(handler, newKey());
  assert.equal(await run(handler, newKey()), 'ok');
});
