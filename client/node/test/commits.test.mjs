// Deferred constraints are checked, and SET LOCAL ends, where the handler would have committed.
// Outside of its transactions, SET LOCAL lasts for the request.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { serveIn, someEntries } from './entries.mjs';
import { codeOf, ignore, inTransaction, newRows } from './rows.mjs';
import { newKey, serve, sqlRow } from './support.mjs';

await sqlRow('CREATE DATABASE commits TEMPLATE template_with_keys');
await sqlRow("CREATE TABLE notes AS SELECT unnest(ARRAY['me', 'another']) AS owner");
await sqlRow('ALTER TABLE notes ENABLE ROW LEVEL SECURITY');
await sqlRow("CREATE POLICY own ON notes USING (owner = current_setting('app.owner'))");
await sqlRow('GRANT ALL ON notes TO pg_monitor');
const poolOptions = { database: 'commits', max: 2 };

/** Runs a handler with a key, and expects this result of it. */
async function check(expected, work, options) {
  const send = await serve(async (req, res, pool) => res.json({ result: await work(pool) }), {
    poolOptions: options,
  });
  assert.deepEqual((await send(newKey())).json, expected);
}

const valueOf = async (client, name) =>
  (await client.query('SELECT current_setting($1, true) AS value', [name])).rows[0].value || '';

const localSettings = {
  role: ['SET LOCAL ROLE pg_monitor'],
  search_path: ["SET LOCAL SCHEMA 'pg_catalog'"],
  timezone: ["SET LOCAL TIME ZONE 'Asia/Tokyo'"],
  'app.admin': ["SET LOCAL app.admin = 'yes'"],
  'app.tenant': ['SELECT set_config($1, $2, $3)', ['app.tenant', '7', true]],
};
for (const [name, query] of Object.entries(localSettings)) {
  test(`a local value of ${name} counts only in its transaction`, () =>
    check({ result: [false, true, false, true] }, async (pool) => {
      const before = await valueOf(pool, name);
      const seen = [];
      await inTransaction(pool, async (client) => {
        await client.query(...query);
        for (const one of [client, pool, client]) seen.push(await valueOf(one, name));
      });
      seen.push(await valueOf(pool, name));
      return seen.map((value) => value === before);
    }));

  test(`outside of a transaction, a local value of ${name} lasts for the request`, () =>
    check({ result: [true, true, true, true, true] }, async (pool) => {
      const before = await valueOf(pool, name);
      await pool.query(...query);
      const seen = [await valueOf(pool, name)];
      await inTransaction(pool, async (client) => seen.push(await valueOf(client, name)));
      await inTransaction(pool, (client) => client.query('SELECT 1 / 0')).catch(ignore);
      seen.push(await valueOf(pool, name));
      await pool.query('SELECT 1 / 0').catch(ignore);
      seen.push(await valueOf(pool, name));
      return [
        !before.match(/pg_monitor|pg_catalog|Tokyo|yes|7/),
        ...seen.map((value) => value !== before),
      ];
    }));
}

const texts = {
  "SET LOCAL app.one = 'on'; /* and */ SET LOCAL lock_timeout = '9s';": 'on',
  "SELECT set_config('app.two', 'a, b', true) AS a, pg_catalog.set_config('app.one', 'on', true)":
    'on',
  "SELECT set_config('app.one', value, true) FROM (VALUES (1, 'on')) AS users (id, value)": 'on',
  "SET LOCAL app.one = 'on'; SELECT 1": '',
  "SELECT set_config('app.one', 'on', true), 1": '',
};
for (const [text, result] of Object.entries(texts)) {
  test(`the setting ${result ? 'outlives' : 'ends with'} the text ${text}`, () =>
    check({ result }, async (pool) => {
      await pool.query(text);
      return valueOf(pool, 'app.one');
    }));
}

test('a setting for the request is refused if an open transaction would undo it', async () => {
  const send = await serve(async (req, res, pool) => {
    await inTransaction(pool, () => pool.query('SET LOCAL ROLE pg_monitor').catch(ignore)).catch(
      ignore,
    );
    res.json({});
  });
  assert.match((await send(newKey())).json.error, /Send it before that transaction/);
});

for (const entry of someEntries('NestJS')) {
  test(`${entry}: SET LOCAL ROLE restricts the request, and neither its key nor the next one`, async () => {
    const handler = async ({ pool }) => {
      await pool.query("SELECT set_config('app.owner', $1, true)", ['me']);
      await pool.query('SET LOCAL ROLE pg_monitor');
      await pool.query('SET LOCAL search_path = pg_catalog');
      const { rowCount } = await pool.query('UPDATE public.notes SET owner = owner');
      return { body: `${rowCount} row` };
    };
    const { send, original } = await serveIn(entry, handler, {}, { poolOptions: { max: 1 } });
    const key = newKey();
    const responses = [await send(newKey()), await send(key), await send(key)];
    assert.deepEqual(
      responses.map(({ text }) => text),
      Array(3).fill('1 row'),
    );
    assert.equal(responses[2].headers.get('idempotent-replay'), 'true');
    assert.equal(await valueOf(original, 'role'), 'none');
  });
}

test('a role that a function has set ends with its transaction', () =>
  check({ result: 'none' }, async (pool) => {
    await inTransaction(pool, (client) =>
      client.query("DO $$ BEGIN EXECUTE 'SET ' || 'LOCAL ROLE pg_monitor'; END $$"),
    );
    return valueOf(pool, 'role');
  }));

test('a transaction can name the isolation level that its request has', () =>
  check({ result: 'ok' }, (pool) =>
    codeOf(pool.query('BEGIN ISOLATION LEVEL READ COMMITTED; COMMIT')),
  ));

test('SET without LOCAL outlives its transaction', () =>
  check({ result: 'pg_catalog' }, async (pool) => {
    await inTransaction(pool, (client) => client.query('SET search_path = pg_catalog'));
    return valueOf(pool, 'search_path');
  }));

const CHILD = 'INSERT INTO tree VALUES (NULL, -1)';
const PARENT = 'INSERT INTO tree VALUES (-1, NULL)';
const sendDdl = await serve(
  async (req, res, pool) => {
    await pool.query(
      'CREATE TABLE tree (id integer UNIQUE, parent integer REFERENCES tree (id) ' +
        'INITIALLY DEFERRED)',
    );
    await pool.query(`
      CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''unlucky''; END';
      CREATE CONSTRAINT TRIGGER unlucky AFTER INSERT ON tree INITIALLY DEFERRED
      FOR EACH ROW WHEN (NEW.id = 13) EXECUTE FUNCTION refuse()`);
    res.end();
  },
  { poolOptions },
);
await sendDdl();

test('a deferred constraint fails the COMMIT of the handler, which can go on', () =>
  check(
    { result: ['23503', 'ok'] },
    async (pool) => [
      await codeOf(inTransaction(pool, (client) => client.query(CHILD))),
      await codeOf(pool.query('SELECT 1')),
    ],
    poolOptions,
  ));

test('a deferred constraint fails a single statement', () =>
  check({ result: '23503' }, (pool) => codeOf(pool.query(CHILD)), poolOptions));

test('a deferred constraint trigger fails the COMMIT of the handler', () =>
  check(
    { result: 'P0001' },
    (pool) => codeOf(inTransaction(pool, (client) => client.query('INSERT INTO tree VALUES (13)'))),
    poolOptions,
  ));

test('a constraint stays deferred in the next transaction', () =>
  check(
    { result: 'ok' },
    async (pool) => {
      await inTransaction(pool, (client) => client.query('DELETE FROM tree'));
      return codeOf(
        inTransaction(pool, async (client) => {
          await client.query(CHILD);
          await client.query(PARENT);
        }),
      );
    },
    poolOptions,
  ));

test('a violation that nobody can be blamed for fails the request', async () => {
  const send = await serve(
    async (req, res, pool) => {
      await inTransaction(pool, async (client) => {
        await client.query('INSERT INTO tree VALUES (NULL, -2)');
        await pool.query('INSERT INTO tree VALUES (NULL, NULL)');
      }).catch(ignore);
      res.json({});
    },
    { poolOptions },
  );
  assert.match((await send(newKey())).json.error, /deferred constraint has failed beside/);
});

test('a transaction can record the failure of another one that is still open', async () => {
  const rows = newRows();
  await check({ result: '25P02' }, async (pool) => {
    let code;
    await inTransaction(pool, async (client) => {
      await rows.write(client, 'lost');
      await client
        .query('SELECT 1 / 0')
        .catch(() => inTransaction(pool, (other) => rows.write(other, 'log')));
      code = await codeOf(client.query('SELECT 1'));
    });
    return code;
  });
  assert.deepEqual(await rows.take(), ['log']);
});
