// What the package tells the operator: at the start, and when a route needs another option or rule.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';
import express from 'express';
import { connectPrisma, idempotency, protect } from 'pg-idempotency';
import { listen } from './entries.mjs';
import { newPool, service } from './own_commits.mjs';
import { insert, newKey, newPath, principal } from './support.mjs';

const warnings = [];
process.removeAllListeners('warning').on('warning', ({ message }) => warnings.push(message));

/** Resolves with the warnings that have come since the last call. */
async function newWarnings() {
  await new Promise(setImmediate);
  return warnings.splice(0);
}

async function assertOneWarning(pattern) {
  const found = await newWarnings();
  assert.equal(found.length, 1, found.join('\n'));
  assert.match(found[0], pattern);
}

/** Each warning comes once per route, so each test has a route of its own. */
const serviceOf = (handler, options) => service(handler, { path: newPath(), ...options });

test('an unknown keyFormat is refused at the start', () => {
  assert.throws(() => service(() => {}, { keyFormat: 'uuidv4' }), /'uuidv7', 'uuid' or 'text'/);
});

test('a key of another format names keyFormat once', async () => {
  const { send } = serviceOf(() => {}, { keyFormat: 'uuidv7' });
  for (const key of ['first', 'second'])
    assert.equal(await send({ 'Idempotency-Key': key }), '400 validation_failed');
  await assertOneWarning(/option keyFormat to 'text'/);
});

test('a key that no format accepts names no option', async () => {
  const { send } = serviceOf(() => {}, { keyFormat: 'text' });
  assert.equal(await send({ 'Idempotency-Key': 'k'.repeat(256) }), '400 validation_failed');
  assert.deepEqual(await newWarnings(), []);
});

test('an unknown outcome names its remedies once, the cheapest first', async () => {
  const { send } = serviceOf(({ write }) => write().then(() => 500));
  const unknown = '409 outcome_unknown';
  assert.deepEqual([await send(), await send(), await send()], ['500', unknown, unknown]);
  await assertOneWarning(
    /rate limiter.*bookkeeping_tables.*temporaryStatuses: \[500\].*atomic: true/,
  );
});

test('a temporary 500 also covers an exception that ends in a redirect', async () => {
  const pool = newPool();
  const routes = { '/': { temporaryStatuses: [500] } };
  const { idempotent } = protect(pool, { principal: () => principal, atomic: false, routes });
  const fail = () => insert(pool, 'address').then(() => Promise.reject(new Error('sold out')));
  const app = express().post('/', idempotent(fail));
  app.use((error, req, res, next) => (res.headersSent ? next(error) : res.redirect(303, '/sorry')));
  const init = { method: 'POST', headers: { 'Idempotency-Key': newKey() }, redirect: 'manual' };
  const request = await listen(app);
  const [first, retry] = [await request(init, '/'), await request(init, '/')];
  assert.deepEqual([first.status, retry.status], [303, 303]);
  assert.equal(retry.headers.has('idempotent-replay'), false);
});

test('a success without a watched statement names markEffect() once', async () => {
  const other = newPool();
  const { send } = serviceOf(({ write }) => write(other));
  for (const key of [newKey(), newKey()]) await send({ 'Idempotency-Key': key });
  await assertOneWarning(/without a write.*markEffect\(\).*another pool/);
});

for (const atomic of [true, false]) {
  test(`a write before the package names the order of middleware (atomic: ${atomic})`, async () => {
    const pool = newPool();
    const app = express()
      .use((req, res, next) => insert(pool, 'early').then(() => next(), next))
      .use(protect(pool, { principal: () => principal, atomic }))
      .use((req, res) => res.json({}));
    const request = await listen(app);
    await request({ method: 'POST', headers: { 'Idempotency-Key': newKey() } }, newPath());
    await assertOneWarning(/(ran no statement|without a write).*order of your middleware/);
  });
}

test('a success after a read says that a route that only reads needs nothing', async () => {
  await serviceOf(({ pool }) => pool.query('SELECT 1')).send();
  await assertOneWarning(/without a write.*only reads needs nothing/);
});

test('the package and the server call the same errors temporary', async () => {
  const server = await readFile('sql/requests/end_attempt.sql', 'utf8');
  const [, pattern] = /sqlstates.*?like_regex "(.*?)"/s.exec(server);
  const own = await readFile('client/node/src/exchange/own_commits.js', 'utf8');
  assert.ok(own.includes(`TEMPORARY = /${pattern}/`));
});

const HARMLESS = {
  'a write': ({ write }) => write(),
  'a text with several statements': ({ pool }) =>
    pool.query("SELECT 1; INSERT INTO effects VALUES ('')"),
  'a hook': ({ onCommit }) => onCommit(() => {}),
  'a 200 that hides a temporary error': ({ pool }) =>
    pool.query('DO $$ BEGIN RAISE query_canceled; END $$').catch(() => 200),
  'markEffect()': ({ markEffect }) => markEffect(),
  'an error response': () => 422,
  'a page with a form': () => new Response('<form>', { headers: { 'Content-Type': 'text/html' } }),
};
for (const [name, handler] of Object.entries(HARMLESS)) {
  test(`with own commits, ${name} causes no warning`, async () => {
    await serviceOf(handler).send();
    assert.deepEqual(await newWarnings(), []);
  });
}

test('a handler that waits for its own lock gets a 503, and the log says why', async () => {
  const other = newPool();
  const pool = newPool({ options: '-c idempotency.idle_timeout=1s' });
  const lock = 'SELECT pg_advisory_xact_lock(84)';
  const handler = () => pool.query(lock).then(() => other.query(lock));
  const { send, runs } = serviceOf(handler, { pool, atomic: true });
  assert.deepEqual([await send(), runs()], ['503 service_unavailable', 1]);
  await assertOneWarning(/time limit.*idempotency\.idle_timeout.*atomic: false/);
});

test('connectPrisma() takes a pool before protect(), but not the one behind idempotency()', () => {
  const prisma = { _requestHandler: { dataloader: { options: { batchBy() {} } } } };
  const pool = newPool();
  assert.equal(connectPrisma(prisma, pool), prisma);
  idempotency(pool, { principal: () => principal, atomic: false });
  assert.throws(() => connectPrisma(prisma, pool), /the pool that idempotency\(\) returns/);
});

test('connectPrisma() says that Prisma 8 does not need it', () => {
  assert.throws(() => connectPrisma({}, newPool()), /Prisma 8 needs no such call/);
});

test('protect() names the function for Sequelize', () => {
  const sequelize = { connectionManager: {} };
  assert.throws(() => protect(sequelize, { principal: () => 1 }), /connectSequelize\(/);
});

test('protect() says where Drizzle keeps its pool', () => {
  assert.throws(() => protect({ $client: newPool() }, { principal: () => 1 }), /db\.\$client/);
});
