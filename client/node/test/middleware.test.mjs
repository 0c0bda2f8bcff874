// What is special to the middleware for Koa and Hono, and to plain node:http.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { Hono } from 'hono';
import Koa from 'koa';
import { koaBody } from 'koa-body';
import { protect } from 'pg-idempotency';
import { listen } from './entries.mjs';
import { newPool, signal } from './own_commits.mjs';
import { effects, insert, newKey, principal } from './support.mjs';

const pool = newPool();
const protection = (atomic) => protect(pool, { principal: () => principal, atomic, onEvent() {} });
const post = (key, body) => ({
  method: 'POST',
  headers: key ? { 'Idempotency-Key': key } : {},
  body,
  redirect: 'manual',
});

async function senderTo(app) {
  const request = await listen(app);
  return (key, body) => request(post(key, body), '/');
}

function upload(field, content, fileName) {
  const form = new FormData();
  form.set(field, new Blob([content]), fileName);
  return form;
}

for (const atomic of [true, false]) {
  test(`node:http runs a request with a key once (atomic: ${atomic})`, async () => {
    const [name, key, middleware] = [randomUUID(), newKey(), protection(atomic)];
    const respond = (res) => insert(pool, name).then(() => res.writeHead(201).end('made'));
    const send = await senderTo(
      createServer((req, res) => middleware(req, res, () => respond(res))),
    );
    for (const one of [undefined, key, key]) assert.equal((await send(one, 'A-1')).status, 201);
    assert.equal(await effects(name), 2);
  });

  test(`Koa: earlier middleware removes the files of a replay (atomic: ${atomic})`, async () => {
    let removed;
    const app = new Koa().use(koaBody({ multipart: true }));
    app.use(async (ctx, next) => {
      await next();
      const [{ filepath }] = Object.values(ctx.request.files);
      await rm(filepath);
      removed.resolve(filepath);
    });
    app.use(protection(atomic).koa).use(async (ctx) => {
      ctx.body = { count: (await insert(pool, 'upload')).rowCount };
    });
    const [send, key] = [await senderTo(app), newKey()];
    const summaries = [];
    for (const parts of ['f one a', 'f one a', 'f two a', 'f one b', 'g one a']) {
      removed = signal();
      const { status, headers } = await send(key, upload(...parts.split(' ')));
      summaries.push(headers.has('idempotent-replay') ? 'replay' : status);
      assert.equal(existsSync(await removed), false);
    }
    assert.deepEqual(summaries, [200, 'replay', 422, 422, 422]);
  });

  test(`Hono: a replay has the current headers of earlier middleware (atomic: ${atomic})`, async () => {
    let count = 0;
    const app = new Hono().use((c, next) => {
      c.header('Request-Id', String(++count));
      c.header('Set-Cookie', `visit=${count}`);
      return next();
    });
    app.use(protection(atomic).hono).post('/', async (c) => {
      await insert(pool, 'order');
      return c.json({}, 201, { Order: String(count) });
    });
    const key = newKey();
    const seen = [];
    for (const one of [key, key, undefined]) {
      const { headers } = await app.request('/', post(one));
      seen.push(['request-id', 'set-cookie', 'order'].map((name) => headers.get(name)).join());
    }
    assert.deepEqual(seen, ['1,visit=1,1', '2,visit=2,1', '3,visit=3,3']);
  });

  test(`Hono: keyed() can wrap next() (atomic: ${atomic})`, async () => {
    const app = new Hono().use(protection(atomic).keyed((c, next) => next().then(() => c.res)));
    app.post('/', (c) => insert(pool, 'order').then(() => c.text('made', 201)));
    const response = await app.request('/', post(newKey()));
    assert.deepEqual([response.status, await response.text()], [201, 'made']);
  });
}

/** Each serves a handler in one transaction, and redirects after an error. */
const FRAMEWORKS = {
  Koa(handler) {
    const app = new Koa().use((ctx, next) =>
      next().catch(() => {
        ctx.status = 303;
        ctx.redirect('/sorry');
      }),
    );
    return senderTo(app.use(protection(true).koa).use(handler));
  },
  Hono(handler) {
    const app = new Hono().onError((error, c) => c.redirect('/sorry', 303));
    app.use(protection(true).hono).post('/', handler);
    return (key) => app.request('/', post(key));
  },
};

for (const [framework, serve] of Object.entries(FRAMEWORKS)) {
  test(`${framework}: an exception rolls back, even if the error handler redirects`, async () => {
    const name = randomUUID();
    const send = await serve(() => insert(pool, name).then(() => Promise.reject(new Error('no'))));
    assert.deepEqual([(await send(newKey())).status, await effects(name)], [303, 0]);
  });

  test(`${framework}: a deadlock does not run the handler again`, async () => {
    let runs = 0;
    const deadlock = "DO $$ BEGIN RAISE EXCEPTION USING ERRCODE = '40P01'; END $$";
    const send = await serve(() => pool.query(deadlock).finally(() => runs++));
    assert.deepEqual([(await send(newKey())).status, runs], [503, 1]);
  });
}
