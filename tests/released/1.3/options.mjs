// Uses what version 1.3 added to the Node package, with the programs of its README.
// Run by tests/released/run.sh in an empty database. README is the path of that page.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import express from 'express';
import knex from 'knex';
import pg from 'pg';
import * as library from 'pg-idempotency';

const database = new pg.Pool();
const toClose = [() => database.end()];
after(() => Promise.all(toClose.map((close) => close())));
const value = async (text) => (await database.query({ text, rowMode: 'array' })).rows[0][0];
const newKey = () => ({ 'Idempotency-Key': `01890a5d-ac96-7${randomUUID().slice(15)}` });

await library.install(database, { schema: 'keys' });
await database.query(`CREATE TABLE effects (id serial);
  CREATE TABLE payments (id uuid PRIMARY KEY, amount integer, charge text)`);

/** Runs the block of the README that begins with this text, and then the last statement. */
function runBlock(beginning, names, last = '') {
  const blocks = readFileSync(process.env.README, 'utf8').split('```js\n');
  const [program] = blocks.find((block) => block.startsWith(beginning)).split('```');
  return new Function(...Object.keys(names), program + last)(...Object.values(names));
}

async function serve(options, addRoutes) {
  const defaults = { principal: () => 42, transactionWithoutKey: false };
  const keyed = library.idempotency(new pg.Pool(), { ...defaults, ...options });
  const create = async (req, res) => {
    const { rows } = await keyed.pool.query('INSERT INTO effects DEFAULT VALUES RETURNING id');
    res.status(201).json(rows[0]);
  };
  const app = express().use(express.json());
  if (addRoutes) addRoutes(app, { ...keyed, create });
  else app.use(keyed.idempotent(create));
  const server = app.listen(0, '127.0.0.1');
  await once(server, 'listening');
  toClose.push(() => server.close());
  toClose.push(() => keyed.pool.end());

  return async (path, headers, body = {}) => {
    const response = await fetch(`http://127.0.0.1:${server.address().port}${path}`, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json', ...headers },
      body: JSON.stringify(body),
    });
    await response.arrayBuffer();
    return response.status + (response.headers.has('Idempotent-Replay') ? ' replay' : '');
  };
}

async function twice(post, path, headers = newKey()) {
  return [await post(path, headers), await post(path, headers)];
}

test('1.3: install() and its command keep one installation', async () => {
  const command = fileURLToPath(new URL('node_modules/.bin/pg-idempotency', import.meta.url));
  execFileSync(command, ['install']);
  execFileSync(command, ['install', '--schema', 'keys']);
  const schemas = "SELECT string_agg(schemaname, ' ') FROM pg_tables WHERE tablename = 'idempotency_keys'";
  assert.equal(await value(schemas), 'keys');
});

test('1.3: the rules of the Node README', async () => {
  const post = await serve({ routes: runBlock('const routes', {}, 'return routes;') });
  assert.deepEqual(await twice(post, '/webhooks/stripe'), ['201', '201']);
  assert.deepEqual(await twice(post, '/tokens'), ['201', '409 replay']);
  const key = newKey();
  assert.equal(await post('/orders/7/payments', {}), '400');
  assert.equal(await post('/orders/7/payments', key, { card: { cipher: 'a' } }), '201');
  assert.equal(await post('/orders/7/payments', key, { card: { cipher: 'b' } }), '201 replay');
  const days = 'SELECT round(extract(epoch FROM max(expires_at - created_at)) / 86400)';
  assert.equal(await value(`${days} FROM keys.idempotency_keys`), '30');
});

test('1.3: guest, tenant and header in Node', async () => {
  const post = await serve({
    principal: (req) => req.get('User') ?? false,
    guest: (req) => req.get('Cart'),
    tenant: (req) => req.get('Tenant'),
    header: 'X-Request-Key',
  });
  const key = { 'X-Request-Key': newKey()['Idempotency-Key'] };
  for (const sender of [{ User: 'a' }, { User: 'a', Tenant: 'b' }, { Cart: 'a' }, { Cart: 'b' }])
    assert.deepEqual(await twice(post, '/', { ...key, ...sender }), ['201', '201 replay']);
  assert.deepEqual(await twice(post, '/', { ...newKey(), User: 'a' }), ['201', '201']);
});

test('1.3: idempotentRoutes() and middleware', async () => {
  function requireUser(req, res, next) {
    req.user = { id: 7 };
    next();
  }
  const options = { principal: (req) => req.user.id };
  const routes = await serve(options, (app, { idempotentRoutes, create }) => {
    app.post('/orders', requireUser, create);
    idempotentRoutes(app);
  });
  assert.deepEqual(await twice(routes, '/orders'), ['201', '201 replay']);
  const graphql = await serve(options, (app, { middleware, create }) => {
    app.use('/graphql', express.json(), requireUser, middleware);
    app.post('/graphql', create);
  });
  assert.deepEqual(await twice(graphql, '/graphql'), ['201', '201 replay']);
});

test('1.3: the steps of the Node README', async () => {
  const charges = [];
  const bank = { charge: (amount, options) => ({ id: `ch_${charges.push(options)}` }) };
  const post = await serve({}, (app, { pool, idempotent, inSteps }) => {
    const api = express.Router();
    runBlock("api.post('/payments'", { api, inSteps, pool, bank });
    app.use(idempotent(api));
  });
  assert.deepEqual(await twice(post, '/payments'), ['201', '201 replay']);
  assert.equal(await value('SELECT charge FROM payments'), 'ch_1');
  assert.equal(charges.length, 1);
});

test('1.3: the functions for ORMs', async () => {
  const post = await serve({}, (app, { pool, idempotent }) => {
    const db = library.connectKnex(knex({ client: 'pg' }), pool);
    const create = async (req, res) => {
      await db.transaction((transaction) => transaction('effects').insert({ id: -1 }));
      res.status(req.path === '/orders' ? 201 : 409).json({});
    };
    app.use(idempotent(create));
    assert.ok(library.typeOrmOptions(pool).driver);
  });
  assert.deepEqual(await twice(post, '/orders'), ['201', '201 replay']);
  assert.deepEqual(await twice(post, '/sold-out'), ['409', '409 replay']);
  assert.equal(await value('SELECT count(*) FROM effects WHERE id = -1'), '1');
  for (const name of ['connectSequelize', 'connectPrisma', 'mikroOrmOptions'])
    assert.equal(typeof library[name], 'function');
});
