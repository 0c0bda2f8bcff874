// Own commits on connections that are not the usual ones: a client of earlier middleware, an older
// database, and none at all.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { Hono } from 'hono';
import Koa from 'koa';
import { protect } from 'pg-idempotency';
import { listen } from './entries.mjs';
import { marks, newPool, service } from './own_commits.mjs';
import { collectWarnings, ignore, inTransaction } from './rows.mjs';
import { effects, insert, newKey, principal, sqlRow } from './support.mjs';

const pool = newPool();
const protection = () => protect(pool, { principal: () => principal, atomic: false, onEvent() {} });
const post = (key) => ({ method: 'POST', headers: { 'Idempotency-Key': key }, redirect: 'manual' });

/** Middleware for Koa and Hono that gives later ones a transaction, as for row-level security. */
const transactional = (context, next) =>
  inTransaction(pool, (client) => {
    context.client = client;
    return next();
  });

/** Resolves with the statuses of a request that fails after that commit, and of its retry. */
async function failAfterCommitInKoa(work) {
  let requests = 0;
  const app = Object.assign(new Koa(), { silent: true }).use(async (ctx, next) => {
    await next();
    if (++requests === 1) throw new Error('the session store is away');
  });
  app.use(transactional).use(protection().koa);
  app.use((ctx) => work(ctx.client).then(() => (ctx.status = 201)));
  const [request, init] = [await listen(app), post(newKey())];
  return [(await request(init, '/')).status, (await request(init, '/')).status];
}

test("Koa: earlier middleware's commit of the handler's write has the mark", async () => {
  const name = randomUUID();
  assert.deepEqual(await failAfterCommitInKoa((client) => insert(client, name)), [500, 409]);
  assert.equal(await effects(name), 1);
});

test("Koa: earlier middleware's commit has no mark after a read", async (t) => {
  const warnings = collectWarnings(t);
  assert.deepEqual(await failAfterCommitInKoa((client) => client.query('SELECT 1')), [500, 201]);
  assert.match(warnings.join(), /without a write/);
});

test('later work of others on a shared client does not mark', async (t) => {
  protection();
  const client = await pool.connect();
  t.after(() => client.release());
  for (const isInTransaction of [false, true]) {
    const handler = ({ run }) => client.query('SELECT 1').then(() => (run === 1 ? 500 : 201));
    const { send } = service(handler, { pool });
    if (isInTransaction) await client.query('BEGIN');
    assert.equal(await send(), '500');
    if (isInTransaction) await client.query('COMMIT');
    await insert(client, 'of another request');
    await client.query("BEGIN; INSERT INTO effects VALUES ('of another request')");
    await client.query('COMMIT');
    assert.equal(await send(), '201');
  }
});

test('Hono: a redirect is stored although its write commits later', async (t) => {
  collectWarnings(t);
  const [name, init] = [randomUUID(), post(newKey())];
  const app = new Hono().use(transactional, protection().hono);
  app.post('/', (c) => insert(c.client, name).then(() => c.redirect('/thanks', 303)));
  const statuses = [(await app.request('/', init)).status, (await app.request('/', init)).status];
  assert.deepEqual([statuses, await effects(name)], [[303, 303], 1]);
});

test('Hono: behind the package, a commit that fails lets the retry run', async (t) => {
  await sqlRow('CREATE TABLE early_seats (id integer UNIQUE DEFERRABLE INITIALLY DEFERRED)');
  const warnings = collectWarnings(t);
  const seats = ['(1), (1)', '(1)'];
  const app = new Hono().onError((error, c) => c.text('failed', 500));
  app.use(protection().hono, transactional).post('/', async (c) => {
    await c.client.query(`INSERT INTO early_seats VALUES ${seats.shift()}`);
    return c.text('booked', 201);
  });
  const init = post(newKey());
  const statuses = [(await app.request('/', init)).status, (await app.request('/', init)).status];
  assert.deepEqual([statuses, seats, warnings], [[500, 201], [], []]);
});

test('a second database can be older than PostgreSQL 13', async () => {
  const database = `older_${randomUUID().slice(0, 8)}`;
  await sqlRow(`CREATE DATABASE ${database}`);
  const older = newPool({ database });
  await older.query(`CREATE TABLE effects (name text);
    ALTER FUNCTION pg_catalog.pg_current_xact_id_if_assigned RENAME TO came_with_version_13`);
  const options = { pool, pools: [pool, older] };
  const read = (client) => client.query('SELECT name FROM effects');
  assert.equal(await marks(() => read(older), options), false);
  assert.equal(await marks(() => inTransaction(older, read), options), false);
  assert.equal(await marks(({ write }) => write(older), options), true);
});

test('a response is not stored if the handler has caught the lack of a connection', async () => {
  const empty = newPool({ max: 1 });
  const taken = await empty.connect();
  empty.options.connectionTimeoutMillis = 1;
  const handler = ({ run }) => (run === 1 ? empty.query('SELECT 1').catch(ignore) : undefined);
  const { send, runs } = service(handler, { pool, pools: [pool, empty] });
  const responses = [await send(), await send()];
  taken.release();
  assert.deepEqual([responses, runs()], [['201', '201'], 2]);
});
