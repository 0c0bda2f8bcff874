// What a handler and the middleware around it see of a response that is held back.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { PassThrough } from 'node:stream';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import express from 'express';
import { Hono } from 'hono';
import Koa from 'koa';
import { protect } from 'pg-idempotency';
import { listen } from './entries.mjs';
import { newPool, signal, summaryOf } from './own_commits.mjs';
import { effects, insert, newKey, principal, sqlRow } from './support.mjs';

const pool = newPool();
const protection = (atomic, options) =>
  protect(pool, { principal: () => principal, atomic, onEvent() {}, ...options });
const newExpress = () => express().set('env', 'test'); // it logs no errors then
const newKoa = () => Object.assign(new Koa(), { silent: true });

/** Returns a function that sends the same request each time. */
async function senderTo(app, key = newKey()) {
  const request = await listen(app);
  return async () => {
    const init = { method: 'POST', headers: { 'Idempotency-Key': key }, redirect: 'manual' };
    const response = await request(init, '/');
    const { status, statusText, headers } = response;
    return { status, statusText, headers, text: await response.text() };
  };
}

for (const atomic of [true, false]) {
  const mode = `(atomic: ${atomic})`;

  test(`Express: a handler sees how far its response has come ${mode}`, async () => {
    const seen = [];
    const app = newExpress().use(protection(atomic), (req, res) => {
      const steps = [() => {}, () => res.write('one '), () => res.end('two')];
      for (const step of steps) {
        step();
        seen.push(`${res.headersSent} ${res.writableEnded}`);
      }
    });
    assert.equal((await (await senderTo(app))()).text, 'one two');
    // In one transaction, an error handler has to be able to set its status until the end.
    assert.deepEqual(seen, ['false false', `${!atomic} false`, 'true true']);
  });

  test(`Express: an error after the response changes nothing ${mode}`, async () => {
    const name = randomUUID();
    const app = newExpress().use(protection(atomic), async (req, res) => {
      await insert(pool, name);
      res.writeHead(201, 'Made').end('made');
      throw new Error('late');
    });
    const { status, statusText, headers, text } = await (await senderTo(app))();
    assert.deepEqual(
      [status, statusText, text, headers.has('content-security-policy'), await effects(name)],
      [201, 'Made', 'made', false, 1],
    );
  });

  test(`Express: an error in the middle of the response ends the request ${mode}`, async () => {
    const [name, made] = [randomUUID(), protection(atomic)];
    const app = newExpress().use(made, async (req, res) => {
      await insert(pool, name);
      res.write('one ');
      throw new Error('planned');
    });
    const responding = (await senderTo(app))();
    if (atomic) assert.equal((await responding).status, 500);
    else await assert.rejects(responding);
    await made.drain();
    assert.equal(await effects(name), atomic ? 0 : 1);
  });

  test(`Express: a response with trailers gets no length ${mode}`, async () => {
    const app = newExpress().use(protection(atomic), (req, res) => {
      res.set('Trailer', 'Checksum').addTrailers({ Checksum: '1' });
      res.end('made');
    });
    const send = await senderTo(app);
    assert.deepEqual([(await send()).text, (await send()).text], ['made', 'made']);
  });

  test(`Express: an invalid status or body is the handler's error ${mode}`, async () => {
    const seen = [];
    const app = newExpress().use(protection(atomic), (req, res) => {
      for (const respond of [() => res.writeHead(99), () => res.end(42)]) {
        try {
          respond();
        } catch (error) {
          seen.push(error.code);
        }
      }
      res.end('made');
    });
    const { status, text } = await (await senderTo(app))();
    assert.deepEqual(
      [status, text, seen],
      [200, 'made', ['ERR_HTTP_INVALID_STATUS_CODE', 'ERR_INVALID_ARG_TYPE']],
    );
  });

  const earlyWrites = {
    'at once': (name) => insert(pool, name),
    'a moment later': (name) =>
      Promise.resolve()
        .then(nextTurn)
        .then(() => insert(pool, name)),
  };
  for (const [moment, write] of Object.entries(earlyWrites)) {
    test(`Express: a route that passes on and writes ${moment} blocks nothing ${mode}`, async () => {
      const name = randomUUID();
      let written;
      const app = newExpress().all('/', (req, res, next) => {
        written = write(name);
        next();
      });
      app.post('/', (req, res) => res.status(201).end());
      const send = await senderTo(protection(atomic).idempotentRoutes(app));
      assert.deepEqual([await send(), await send()].map(summaryOf), ['201', '201 replay']);
      await written;
      assert.equal(await effects(name), 1);
    });
  }

  /** Earlier middleware renews a token, adds to a header of the handler, and wraps the body. */
  function renewing(handler, options) {
    const token = randomUUID();
    let count = 0;
    const app = newKoa().use(async (ctx, next) => {
      await next().catch((error) => (ctx.status = error.status));
      ctx.set({ Token: `${token} ${++count}`, 'Cache-Control': 'private' });
      ctx.append('Set-Cookie', `visit=${count}`);
      ctx.vary('Authorization');
      ctx.remove('Internal');
      ctx.body = `<${ctx.body}>`;
    });
    return { token, app: app.use(protection(atomic, options).koa).use(handler) };
  }

  for (const status of [201, 422]) {
    test(`Koa: the later headers of earlier middleware are not stored with ${status} ${mode}`, async () => {
      const { token, app } = renewing((ctx) => {
        ctx.set({ Order: '7', Internal: 'yes', Vary: 'Accept' });
        ctx.type = 'text/csv';
        ctx.body = 'made';
        ctx.assert(status < 400, status);
        ctx.status = status;
      });
      const key = newKey();
      const send = await senderTo(app, key);
      const names = ['token', 'set-cookie', 'order', 'vary', 'internal', 'cache-control'];
      const shown = (response) => [
        summaryOf(response),
        response.text,
        response.headers.get('content-type').split(';')[0],
        ...names.map((name) => response.headers.get(name)),
      ];
      const expected = (count) => [
        ...['<made>', 'text/csv', `${token} ${count}`, `visit=${count}`],
        ...['7', 'Accept, Authorization', null, 'private'],
      ];
      assert.deepEqual(shown(await send()), [`${status}`, ...expected(1)]);
      assert.deepEqual(shown(await send()), [`${status} replay`, ...expected(2)]);
      const { row } = await sqlRow(
        'SELECT k::text AS row FROM idempotency_keys k WHERE key = $1',
        key,
      );
      assert.equal(row.includes(token), false);
    });
  }

  test(`Koa: a cookie in replayCookies is stored, whoever sets it ${mode}`, async () => {
    const routes = { 'POST /': { replayCookies: ['visit'] } };
    const send = await senderTo(renewing((ctx) => (ctx.body = 'made'), { routes }).app);
    await send();
    const replay = await send();
    assert.deepEqual(
      [summaryOf(replay), replay.headers.get('set-cookie')],
      ['200 replay', 'visit=2, visit=1'],
    );
  });

  test(`Koa: a replay keeps the headers of a thrown error ${mode}`, async () => {
    const app = newKoa().use(protection(atomic).koa);
    const send = await senderTo(app.use((ctx) => ctx.throw(409, { headers: { Order: '7' } })));
    await send();
    const replay = await send();
    assert.deepEqual([summaryOf(replay), replay.headers.get('order')], ['409 replay', '7']);
  });

  test(`Koa: a body that fails after its first part ends the request ${mode}`, async () => {
    const [name, made, begun] = [randomUUID(), protection(atomic), signal()];
    const app = newKoa().use(made.koa);
    app.use(async (ctx) => {
      await insert(pool, name);
      const body = new PassThrough();
      ctx.body = body;
      ctx.res.once('pipe', begun.resolve);
      body.write('one ');
      begun.then(nextTurn).then(() => body.destroy(new Error('planned')));
    });
    await assert.rejects((await senderTo(app))());
    await made.drain();
    assert.equal(await effects(name), atomic ? 0 : 1);
  });

  test(`Hono: the first response keeps its reason and its length ${mode}`, async () => {
    const init = { statusText: 'Made', headers: { 'Content-Length': '4' } };
    const app = new Hono().use(protection(atomic).hono).post('/', () => new Response('made', init));
    const { statusText, headers } = await app.request('/', {
      method: 'POST',
      headers: { 'Idempotency-Key': newKey() },
    });
    assert.deepEqual([statusText, headers.get('content-length')], ['Made', '4']);
  });
}

test('Express: with own commits, a flushed head arrives although its body breaks off', async () => {
  const app = newExpress().use(protection(false), (req, res) => {
    res.status(201).type('json').flushHeaders();
    res.destroy(new Error('planned'));
  });
  const request = await listen(app);
  const response = await request({ method: 'POST', headers: { 'Idempotency-Key': newKey() } }, '/');
  assert.equal(response.status, 201);
  await assert.rejects(response.text());
});

test('Koa: a response of ours does not keep the reason of the handler', async () => {
  const app = newKoa().use(protection(true).koa);
  app.use(async (ctx) => {
    ctx.status = 201;
    await pool.query('DO $$ BEGIN RAISE serialization_failure; END $$');
  });
  const { status, statusText } = await (await senderTo(app))();
  assert.deepEqual([status, statusText], [503, 'Service Unavailable']);
});

test('without a key, Express and Koa reach the handler in the same tick', async () => {
  const made = protection(false);
  let hasRun = false;
  const check = (result) => assert.ok(hasRun) ?? result;
  const apps = [
    newExpress().use(
      (req, res, next) => check(next()),
      made,
      (req, res) => {
        hasRun = true;
        setImmediate(() => res.end());
      },
    ),
    newKoa()
      .use((ctx, next) => check(next()))
      .use(made.koa)
      .use((ctx) => {
        hasRun = true;
        ctx.body = 'made';
      }),
  ];
  for (const app of apps) {
    hasRun = false;
    assert.equal((await (await listen(app))({ method: 'POST' }, '/')).status, 200);
  }
});
