// The package on databases of older versions. Their schemas come from the git history, so run.sh
// loads this file only if it is named, as the suite released.node does.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { install } from 'pg-idempotency';
import { newPool, service } from './own_commits.mjs';
import { newKey, serve, sqlRow } from './support.mjs';

/**
 * Creates a database whose owner is no superuser. Resolves with the options for a pool.
 * @param {string} name the name of the database and of its owner
 * @param {string} [version]
 */
async function newOldDatabase(name, version = '1.3') {
  const schema = `tests/released/${version}/client/node/schema.sql`;
  await sqlRow(`CREATE ROLE ${name} LOGIN`);
  await sqlRow(`CREATE DATABASE ${name} OWNER ${name}`);
  const options = ['--no-psqlrc', '--quiet', '--set=ON_ERROR_STOP=1', '--file', schema];
  execFileSync('psql', [...options, name, name]);
  return { database: name, user: name };
}

test('own commits say what to type before the handler runs, and one transaction works', async () => {
  const pool = newPool(await newOldDatabase('before_own_commits'));
  const { send, errors, runs } = service(() => 201, { pool });
  assert.deepEqual([await send(), runs()], ['500', 0]);
  assert.match(errors[0].message, /older than this package. Run: npx pg-idempotency install/);
  assert.equal(await service(() => 201, { pool, atomic: true }).send(), '201');
});

test('it works until it has a deferrable constraint, and again after its update', async () => {
  const poolOptions = { ...(await newOldDatabase('before_deferred_checks')), max: 1 };
  const admin = newPool(poolOptions);
  const handler = async ({ body: { text } }, res, pool) => {
    const outcome = text && (await pool.query(text).catch((error) => error));
    res.json({ code: outcome instanceof Error ? outcome.code : 'ok' });
  };
  const send = await serve(handler, { poolOptions });
  const assertCode = async (text, code) => {
    for (const key of [newKey(), undefined])
      assert.deepEqual((await send(key, { text })).json, { code });
  };
  await assertCode('SELECT 1', 'ok');

  await admin.query(`CREATE TABLE tree (
    id integer UNIQUE, parent integer REFERENCES tree (id) INITIALLY DEFERRED)`);
  const remedy = /deferrable constraints.*npx pg-idempotency install/;
  assert.match((await send(newKey())).json.error, remedy);
  assert.match((await send(undefined, { text: 'SELECT 1' })).json.error, remedy);

  await install(admin);
  await assertCode('INSERT INTO tree VALUES (NULL, -1)', '23503');
});

test('a database of 1.6 is not told of the mark, and stores the whole response', async () => {
  const pool = newPool(await newOldDatabase('before_lost_marks', '1.6'));
  await pool.query('CREATE TABLE effects (name text)');
  const { request, errors, runs } = service(({ write }) => write(), { pool });
  const [first, retry] = [await request(), await request()];
  assert.deepEqual(
    [first.status, retry.status, await retry.text(), runs(), errors],
    [201, 201, await first.text(), 1, []],
  );
});
