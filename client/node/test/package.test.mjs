// Tests of the package beyond the orders API: keys, bodies, responses and warnings.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFile, writeFile } from 'node:fs/promises';
import { createServer } from 'node:net';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import express from 'express';
import Fastify from 'fastify';
import multer from 'multer';
import pg from 'pg';
import { idempotency, idempotencyField } from 'pg-idempotency';
import { example } from './manual.mjs';
import { effects, insert, newKey, principal, serve, sqlRow } from './support.mjs';
import { hurry } from './rows.mjs';

test('a user with a number gets a principal', async () => {
  const id = Math.floor(Math.random() * 1e9);
  const send = await serve(async (req, res) => res.status(201).json({}), { options: { principal: () => id } });
  const key = newKey();
  await send(key);
  assert.equal((await send(key)).headers.get('idempotent-replay'), 'true');
  assert.equal((await sqlRow("SELECT count(*) FROM idempotency_keys WHERE principal_id = idempotency_key('user', $1)", String(id))).count, '1');
});

test('the hidden field of a form is its key, and its errors are pages', async () => {
  for (const fields of [new URLSearchParams(), new FormData()]) {
    const name = randomUUID();
    const send = await serve(async (req, res, pool) => {
      await insert(pool, name);
      res.redirect(303, '/thanks');
    }, { before: [express.urlencoded(), multer().none()] });
    const [, key] = /^<input type="hidden" name="idempotency_key" value="(.*)">$/.exec(idempotencyField());
    fields.set('idempotency_key', key);
    fields.set('sku', 'A-1');
    const clicks = [await send('"4611686018427387"', fields), await send('"4611686018427388"', fields)];
    assert.deepEqual(clicks.map(({ status, headers }) => [status, headers.get('location')]), [[303, '/thanks'], [303, '/thanks']]);
    fields.set('sku', 'B-1');
    const changed = await send(undefined, fields);
    assert.deepEqual([changed.status, changed.headers.get('content-type')], [422, 'text/html; charset=utf-8']);
    assert.match(changed.text, /<h1>You have already sent this form<\/h1>/);
    assert.equal(await effects(name), 1);
  }
});

test('headers of other middleware stay, and the package adds its own', async () => {
  const limit = (req, res, next) => {
    res.set('X-Rate-Limit', '7');
    next();
  };
  const options = { location: () => '/orders/{resource_id}' };
  const id = randomUUID();
  const send = await serve(async (req, res) => res.status(201).type('json').end(JSON.stringify({ id, version: 3 })), { before: [express.json(), limit], options });
  const key = newKey();
  for (const response of [await send(key), await send(key)]) {
    const headers = ['x-rate-limit', 'location', 'cache-control', 'etag'].map((name) => response.headers.get(name));
    assert.deepEqual(headers, ['7', `/orders/${id}`, 'no-store', null]);
  }
});

test('every ETag of the handler or of Express is kept', async () => {
  const ways = [
    [(res) => res.app.set('etag', 'weak'), /^W\/"2-/],
    [(res) => res.app.set('etag', 'strong'), /^"2-/],
    [(res) => res.app.set('etag', () => '"made"'), /^"made"$/],
    [(res) => res.set('ETag', '"given"'), /^"given"$/],
    [(res) => res.set('ETag', 'W/"3"'), /^W\/"3"$/],
  ];
  for (const [prepare, etag] of ways) {
    const send = await serve((req, res) => prepare(res) && res.status(201).json({}));
    const key = newKey();
    for (const response of [await send(key), await send(key)]) {
      assert.equal(response.status, 201);
      assert.match(String(response.headers.get('etag')), etag);
    }
  }
});

test('a response that the handler leaves to others has the ETag of Express', async () => {
  const send = await serve((req) => req.next(), { onError: () => (req, res) => res.json({}) });
  assert.match((await send()).headers.get('etag'), /^W\/"2-/);
});

test('a response that comes in parts is stored if it ends', async () => {
  for (const respond of [(res) => res.write('a') && res.end('b'), (res) => Readable.from(['a', 'b']).pipe(res)]) {
    const send = await serve(async (req, res, pool) => {
      await pool.query('SELECT 1');
      respond(res);
    });
    const key = newKey();
    const [first, retry] = [await send(key), await send(key)];
    assert.deepEqual([first.status, first.text, retry.text, retry.headers.get('idempotent-replay')], [200, 'ab', 'ab', 'true']);
  }
});

test('events and endless streams are refused with a clear error', async (t) => {
  hurry(t, 10_000);
  const cases = [
    [(res) => res.type('text/event-stream').write('data: 1\n\n'), /is a stream/],
    [(res) => res.flushHeaders(), /is a stream/],
  ];
  for (const [respond, message] of cases) {
    const response = await (await serve(async (req, res) => { respond(res); }))(newKey());
    assert.equal(response.status, 500);
    assert.match(response.json.error, message);
  }
});

test('an error handler can send a stream', async () => {
  const onError = () => (error, req, res, next) => Readable.from(['sorry']).pipe(res.status(409));
  const response = await (await serve(async () => { throw new Error('refused'); }, { onError }))(newKey());
  assert.deepEqual([response.status, response.text], [409, 'sorry']);
});

test('a refusal whose session is lost does not skip the error handler', async () => {
  let session;
  const onError = (pool) => async (error, req, res, next) => {
    if (session) await pool.query('SELECT pg_terminate_backend($1, 60000)', [session]);
    session = 0;
    res.status(409).json({ error: error.message });
  };
  const send = await serve(async (req, res, pool) => {
    session ??= (await pool.query('SELECT pg_backend_pid() AS pid')).rows[0].pid;
    throw new Error('sold out');
  }, { onError });
  const key = newKey();
  const [first, retry] = [await send(key), await send(key)];
  assert.deepEqual([first.status, first.json.code, retry.status], [503, 'service_unavailable', 409]);
});

test('Fastify stores streams and raw responses that end', async () => {
  const { pool, fastify } = idempotency(new pg.Pool(), { atomic: true, principal: () => principal, onEvent() {} });
  const app = Fastify().addHook('onClose', () => pool.end());
  app.post('/older', async () => ({}));
  await app.register(fastify);
  app.post('/returned', async () => Readable.from(['a', 'b']));
  app.post('/hijacked', async (request, reply) => {
    reply.hijack();
    reply.raw.writeHead(200, { 'Content-Type': 'text/plain' }).end('ab');
  });
  app.post('/written', async (request, reply) => { reply.raw.write('a'); return 'b'; });
  const address = await app.listen({ host: '127.0.0.1', port: 0 });
  const send = (path, key) => fetch(address + path, { method: 'POST', headers: { 'Idempotency-Key': key } });
  for (const path of ['/returned', '/hijacked']) {
    const key = newKey();
    const [first, retry] = [await send(path, key), await send(path, key)];
    assert.deepEqual([await first.text(), await retry.text(), retry.headers.get('idempotent-replay')], ['ab', 'ab', 'true']);
  }
  const refused = await send('/written', newKey());
  assert.match((await refused.json()).message, /is a stream/);
  const warning = once(process, 'warning');
  await send('/older', newKey());
  assert.match((await warning)[0].message, /POST \/older got an Idempotency-Key, which has no effect.*await app\.register/);
  await app.close();
});

test('an upload in format 1 still replays', async () => {
  const send = await serve(async (req, res) => res.status(201).json({}), { before: [multer().single('file')] });
  const key = newKey();
  const form = new FormData();
  form.set('title', 'contract');
  form.set('file', new Blob(['the content']), 'a.txt');
  await sqlRow('INSERT INTO principals VALUES ($1) ON CONFLICT DO NOTHING', principal);
  // That version did not look at files.
  await sqlRow(`SELECT idempotency_begin_request($1, $2, 'POST /', idempotency_fingerprint('POST', '/', '{"title":"contract"}')),
    idempotency_end_request($1, $2, 201, '{"version": 1}')`, principal, key);
  const response = await send(key, form);
  assert.deepEqual([response.status, response.text, response.headers.get('idempotent-replay')], [201, '{"version": 1}', 'true']);
});

test('middleware inside can send a response in parts, and end it once', async () => {
  // As express-session and compression do it.
  const inParts = (req, res, next) => {
    const { write, end } = res;
    let hasEnded = false;
    res.end = (body) => {
      if (hasEnded) return;
      hasEnded = true;
      write.call(res, body.slice(0, 5));
      setImmediate(() => end.call(res, body.slice(5)));
    };
    next();
  };
  const send = await serve((req, res, pool) => inParts(req, res, async () => {
    await pool.query('SELECT 1');
    if (req.body.isBinary) res.end(Buffer.alloc(9));
    else res.type('json').end('{"a": "long"}');
  }));
  const key = newKey();
  assert.deepEqual([(await send()).text, (await send(key)).text, (await send(key)).text], Array(3).fill('{"a": "long"}'));
  assert.equal((await send(newKey(), { isBinary: true })).text, '\0'.repeat(9));
});

test('warnings name the route and the remedy', async () => {
  const handler = async (req, res) => res.status(201).json({});
  const cases = [
    [{ path: '/anonymous', options: { principal: () => undefined } }, /POST \/anonymous got an Idempotency-Key, which has no effect.*Authenticate before/],
    [{ path: '/elsewhere' }, /POST \/elsewhere ran no statement in its transaction.*AsyncResource/],
  ];
  for (const [settings, message] of cases) {
    const warning = once(process, 'warning');
    await (await serve(handler, settings))(newKey());
    assert.match((await warning)[0].message, message);
  }
});

test('the functions are found without the search path', async () => {
  const send = await serve(async (req, res) => res.json({}), { poolOptions: { options: '-c search_path=pg_catalog' } });
  const key = newKey();
  assert.deepEqual([(await send(key)).status, (await send(key)).headers.get('idempotent-replay')], [200, 'true']);
});

test('the programs in README.md run, and a retry gets the first response', async () => {
  assert.equal(example('node-hello'), await readFile('client/examples/hello.mjs', 'utf8'));
  const shop = new pg.Client({ database: 'shop' });
  await shop.connect();
  await shop.query('CREATE TABLE payments (id uuid PRIMARY KEY, amount integer, charge text)');
  await shop.end();
  const wholeOf = (part) => `import express from 'express';
    import pg from 'pg';
    import { idempotency } from 'pg-idempotency';
    const { pool, idempotent, inSteps } = idempotency(new pg.Pool({ database: 'shop' }), { principal: () => 42, routes: { 'POST /orders': { atomic: true } } });
    const bank = { charge: async () => ({ id: 'ch_1' }) };
    const api = express.Router();
    ${part.replace('/payments', '/orders')}
    express().use(express.json(), idempotent(api)).listen(8080, '127.0.0.1');`;
  const served = (route) => `${route} (await import('@hono/node-server')).serve({ fetch: POST, hostname: '127.0.0.1', port: 8080 });`;
  const appWith = (part) => `import express from 'express';
    import pg from 'pg';
    const pool = new pg.Pool({ database: 'shop' });
    const bank = { charge: async () => ({ id: 'ch_1' }) };
    const app = express().use(express.json(), (req, res, next) => next(void (req.user = { id: 42 })));
    ${part.replace('/payments', '/orders')}
    app.post('/orders', async (req, res) => res.json((await pool.query("INSERT INTO orders VALUES ('A', 1)")).rowCount));
    const server = app.listen(8080, '127.0.0.1');
    if (typeof shutDown === 'function') process.on('SIGTERM', () => shutDown(server));`;
  const withPool = (part) => `import pg from 'pg'; const pool = new pg.Pool({ database: 'shop' }); ${part}`;
  const authentication = `const userOf = (token) => (token === 'Bearer secret' ? { id: 42 } : undefined);
    const findUser = async (request) => userOf(request.headers.get('authorization'));
    async function authenticate(request, reply) {
      request.user = userOf(request.headers.authorization);
      if (!request.user) return reply.code(401).send();
    }`;
  const withUsers = [
    example('node-hello'),
    withPool(`${authentication} ${example('node-fastify')}`),
    withPool(`${authentication} ${served(example('node-next'))}`),
  ];
  const withMarkedEffect = `import { protect } from 'pg-idempotency';

    const protection = protect(pool, { principal: (req) => req.user?.id });
    app.use(protection);

    app.post('/payments', async (req, res) => {
      await req.idempotency.markEffect(); // the package cannot see the bank
      res.status(201).json(await bank.charge(req.body.amount));
    });

    async function shutDown(server) {
      await new Promise((resolve) => server.close(resolve));
      await protection.drain(); // waits for handlers whose clients have gone
      await pool.end();
    }`;
  const withSteps = `api.post('/payments', inSteps(async (req, res) => {
      const { step, key } = req.idempotency;
      const id = key('payment');
      const { rows: [payment] } = await step('reserve', () => pool.query(
        \`INSERT INTO payments (id, amount) VALUES ($1, $2)
         ON CONFLICT (id) DO UPDATE SET id = excluded.id RETURNING charge\`,
        [id, req.body.amount]));
      const charge = payment.charge ?? (await bank.charge(req.body.amount, { key: id })).id;
      await step('finish', () =>
        pool.query('UPDATE payments SET charge = $2 WHERE id = $1', [id, charge]));
      res.status(201).json({ charge });
    }));`;
  const programs = [...withUsers, appWith(withMarkedEffect), wholeOf(withSteps)];
  for (const program of programs) {
    const free = createServer().listen(0, '127.0.0.1');
    await once(free, 'listening');
    const { port } = free.address();
    free.close();
    const file = new URL('readme.mjs', import.meta.url);
    await writeFile(file, program.replace('8080', port));
    const service = spawn(process.execPath, [file.pathname], { stdio: 'inherit' });
    const headers = { Authorization: 'Bearer secret', 'Idempotency-Key': newKey(), 'Content-Type': 'application/json' };
    const send = () => fetch(`http://127.0.0.1:${port}/orders`, { method: 'POST', headers, body: '{"sku":"A-1","quantity":2}' });
    let first;
    while (!first && service.exitCode === null) first = await send().catch(() => pause(50));
    const retry = await send();
    headers.Authorization = 'Bearer wrong';
    const ofStranger = await send();
    const exit = once(service, 'exit');
    service.kill();
    if (withUsers.includes(program)) assert.equal(ofStranger.status, 401);
    assert.equal(retry.headers.get('idempotent-replay'), 'true');
    assert.equal(await retry.text(), await first.text());
    await exit;
  }
});
