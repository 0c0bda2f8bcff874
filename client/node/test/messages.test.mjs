// Warnings, the log, and errors in the setup.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { format } from 'node:util';
import express from 'express';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { listen, serveIn } from './entries.mjs';
import { newPool } from './own_commits.mjs';
import { collectWarnings, ignore, inTransaction } from './rows.mjs';
import { insert, newKey, newPath, principal, serve, sqlRow } from './support.mjs';

/** Serves a route of Express, and returns a function that sends a keyed request to a path. */
async function serveRoute(route, handler, options) {
  const made = idempotency(newPool(), {
    principal: () => principal,
    atomic: true,
    ...options,
  });
  const app = express().use(made.idempotent(express.Router().post(route, handler)));
  const request = await listen(app);
  return async (path) => {
    const init = { method: 'POST', headers: { 'Idempotency-Key': newKey() } };
    await (await request(init, path)).text();
  };
}

const page = (body) => ({ status: 200, headers: { 'Content-Type': 'text/html' }, body });
const idleReplies = {
  'a redirect': [{ status: 303, headers: { Location: '/thanks' } }, 1],
  'a page': [page('<h1>Thanks</h1>'), 1],
  'a form that is shown again': [page('<form method="post">'), 0],
  'a refusal': [{ status: 422 }, 0],
};
for (const [kind, [reply, count]] of Object.entries(idleReplies)) {
  test(`${kind} without a statement causes ${count ? 'a' : 'no'} warning`, async (t) => {
    const warnings = collectWarnings(t);
    const { send } = await serveIn('Express', async () => reply);
    await send(newKey(), undefined, { target: newPath() });
    assert.equal(warnings.filter((text) => text.includes('ran no statement')).length, count);
  });
}

test('a warning comes once per route, not once per path', async (t) => {
  const warnings = collectWarnings(t);
  const send = await serveRoute('/shops/:name', (req, res) => res.json({}));
  for (const name of ['north', 'south']) await send(`/shops/${name}`);
  assert.equal(warnings.length, 1);
  assert.match(warnings[0], /POST \/shops\/:name ran no statement/);
});

test('paths that a client makes up cause a limited number of warnings', async (t) => {
  const warnings = collectWarnings(t);
  const { keyed } = idempotency(new pg.Pool(), {
    principal: () => undefined,
    atomic: true,
  });
  const POST = keyed(async () => new Response());
  const headers = { 'Idempotency-Key': newKey() };
  const send = (path) => POST(new Request(`http://shop.test/${path}`, { method: 'POST', headers }));
  for (const id of [1, 2, randomUUID(), randomUUID()]) await send(`orders/${id}`);
  assert.equal(warnings.length, 1);
  for (let n = 0; n < 500; n++) await send(`a${n}`);
  assert.equal(warnings.length, 200);
});

test('a path in the log is no format string, and cannot begin a line', async (t) => {
  const lines = [];
  t.mock.method(console, 'error', (...parts) => lines.push(format(...parts).split('\n')[0]));
  const warnings = collectWarnings(t);
  const handler = (req, res) => {
    req.idempotency.onCommit(() => Promise.reject(new Error('no mail')));
    res.json({});
  };
  const action = ({ path }) => path.replace('%0A', '\n');
  const send = await serveRoute('/:name', handler, { action });
  await send('/caf%c3%a9%0Aforged');
  assert.deepEqual(lines, ['/caf%c3%a9%0Aforged: Error: no mail']);
  assert.match(warnings[0], /POST \/:name ran no statement/);
});

test('the header X-Idempotency-Key causes a warning', async (t) => {
  const warnings = collectWarnings(t);
  const { keyed } = idempotency(new pg.Pool(), {
    principal: () => principal,
    atomic: true,
  });
  const init = { method: 'POST', headers: { 'X-Idempotency-Key': newKey() } };
  await keyed(async () => new Response())(new Request('http://shop.test/orders', init));
  assert.match(warnings.join(), /POST \/orders got the header X-Idempotency-Key.*Send Idem/);
});

const failedLogins = {
  'a single write': [["INSERT INTO effects VALUES ('failed login')"], 1],
  'a transaction': [['BEGIN', "INSERT INTO effects VALUES ('failed login')", 'COMMIT'], 1],
  'a rollback': [['BEGIN', "INSERT INTO effects VALUES ('failed login')", 'ROLLBACK'], 0],
  'a read': [['SELECT 1'], 0],
};
for (const [kind, [statements, count]] of Object.entries(failedLogins)) {
  test(`an error response after ${kind} causes ${count ? 'one' : 'no'} warning`, async (t) => {
    const warnings = collectWarnings(t);
    const handler = async ({ pool }) => {
      for (const statement of statements) await pool.query(statement);
      return { status: 401 };
    };
    const { send } = await serveIn('Express', handler);
    const [keyed, unkeyed] = [newPath(), newPath()];
    for (const key of [newKey(), newKey(), undefined, undefined])
      await send(key, undefined, { target: key ? keyed : unkeyed });
    const found = warnings.filter((text) => /rolls that write back.*atomic: false/.test(text));
    assert.equal(found.length, count);
  });
}

test('a pool of another driver is refused by name', () => {
  const postgresJs = Object.assign(() => {}, { unsafe() {}, options: {} });
  const options = { principal: () => principal };
  assert.throws(() => idempotency(postgresJs, options), /got postgres\.js\. Pass new pg\.Pool/);
  assert.throws(() => idempotency(new pg.Client(), options), /got Client\. Pass new pg\.Pool/);
});

const databases = {
  'an empty database': [],
  'a database without the tables': ['CREATE EXTENSION pg_idempotency'],
};
for (const [kind, statements] of Object.entries(databases)) {
  test(`${kind} is an error that says what to type, before the handler runs`, async () => {
    const database = `bare_${randomUUID().slice(0, 8)}`;
    await sqlRow(`CREATE DATABASE ${database}`);
    const client = new pg.Client({ database });
    await client.connect();
    for (const statement of statements) await client.query(statement);
    await client.end();
    const send = await serve(() => assert.fail('the handler ran'), { poolOptions: { database } });
    assert.match((await send(newKey())).json.error, /Run: npx pg-idempotency install/);
  });
}

test('after the error handler, a warning names the route with its mount path', async (t) => {
  const warnings = collectWarnings(t);
  const { pool, idempotent } = idempotency(newPool(), {
    principal: () => principal,
    atomic: true,
  });
  const fail = async () => {
    await insert(pool, 'undone');
    throw new Error('failed');
  };
  const app = express()
    .use('/handler', express.Router().post('/:name', idempotent(fail)))
    .use(
      '/router',
      idempotent(express.Router().use('/shops', express.Router().post('/:name/orders', fail))),
    )
    .use('/optional', express.Router().post('/:name{/:part}', idempotent(fail)))
    .use((error, req, res, next) => res.status(500).end());
  const request = await listen(app);
  for (const path of ['/handler/north/', '/router/shops/north/orders?a=/b', '/optional/north']) {
    const init = { method: 'POST', headers: { 'Idempotency-Key': newKey() } };
    await (await request(init, path)).text();
  }
  const names = warnings.map((text) => /POST (\S+) has committed a write/.exec(text)?.[1]);
  assert.deepEqual(names, ['/handler/:name', '/router/shops/:name/orders', '/optional/north']);
});

const times = async (count, work) => {
  for (let n = 0; n < count; n++) await work();
};
const write = (client) => insert(client, 'one of many');
const rolledBack = (pool) =>
  inTransaction(pool, (client) => write(client).then(() => client.query('SELECT 1 / 0'))).catch(
    ignore,
  );
// With the two savepoints of the package, the server has room for 62 of the handler.
const bulkHandlers = {
  '62 transactions with two writes each': [
    0,
    (pool) => times(62, () => inTransaction(pool, (client) => times(2, () => write(client)))),
  ],
  '63 writing transactions': [1, (pool) => times(63, () => inTransaction(pool, write))],
  '32 writing transactions and 32 single writes': [
    1,
    (pool) => times(32, () => inTransaction(pool, write).then(() => write(pool))),
  ],
  '62 writing savepoints in a transaction': [
    1,
    (pool) =>
      inTransaction(pool, (client) =>
        times(62, () => client.query("SAVEPOINT a; INSERT INTO effects VALUES (''); RELEASE a")),
      ),
  ],
  '70 single writes': [0, (pool) => times(70, () => write(pool))],
  '70 reading transactions': [
    0,
    (pool) => times(70, () => inTransaction(pool, (client) => client.query('SELECT 1'))),
  ],
  '70 transactions that roll back': [0, (pool) => times(70, () => rolledBack(pool))],
};
for (const [kind, [count, work]] of Object.entries(bulkHandlers)) {
  test(`${kind} cause ${count ? 'one' : 'no'} warning of too many savepoints`, async (t) => {
    const warnings = collectWarnings(t);
    const send = await serve((req, res, pool) => work(pool).then(() => res.json({})), {
      path: newPath(),
    });
    for (let n = 0; n <= count; n++) assert.equal((await send(newKey())).status, 200);
    assert.equal(warnings.filter((text) => /more than 64.*atomic: false/.test(text)).length, count);
  });
}
