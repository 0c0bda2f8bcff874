// A handler that responds by throwing, or not at all. The conformance rules have the usual cases.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import express from 'express';
import { Hono } from 'hono';
import { HTTPException } from 'hono/http-exception';
import Koa from 'koa';
import { protect } from 'pg-idempotency';
import { fetchFrom, listen } from './entries.mjs';
import { newPool, service, summaryOf } from './own_commits.mjs';
import { effects, insert, newKey, principal } from './support.mjs';

const pool = newPool();
const protection = (options) =>
  protect(pool, { atomic: true, principal: () => principal, onEvent() {}, ...options });

/** Sends a request twice, and resolves with the summaries of its responses. */
async function twice(request, key) {
  const init = { method: 'POST', headers: key && { 'Idempotency-Key': key }, redirect: 'manual' };
  const send = async () => {
    const response = await request(init, '/');
    const { status, headers } = response;
    return summaryOf({ status, headers, text: await response.text() });
  };
  return [await send(), await send()];
}

const errorWith = (status) => Object.assign(new Error('see other'), { status });
const fromHono = (app) => (init, target) => app.request(target, init);

/** Each writes and throws an error with a status, and its error handler always sends a 303. */
const REDIRECTING = {
  Express({ idempotent }, work) {
    const app = express().use(idempotent(work));
    return listen(app.use((error, req, res, next) => res.redirect(303, '/thanks')));
  },
  async Fastify({ fastify }, work) {
    const app = (await import('fastify')).default();
    await app.register(fastify);
    app.setErrorHandler((error, request, reply) => reply.redirect('/thanks', 303)).post('/', work);
    await app.listen({ host: '127.0.0.1', port: 0 });
    return fetchFrom(app.server);
  },
  Koa({ koa }, work) {
    const onError = (ctx) => Object.assign(ctx, { status: 303 }).redirect('/thanks');
    const app = new Koa().use((ctx, next) => next().catch(() => onError(ctx)));
    return listen(app.use(koa).use(work));
  },
  Hono({ hono }, work) {
    const app = new Hono().onError((error, c) => c.redirect('/thanks', 303));
    return fromHono(app.use(hono).post('/', work));
  },
};

for (const [framework, serve] of Object.entries(REDIRECTING)) {
  /** Resolves with both responses and the number of rows. */
  async function outcomeOf(status, options, key) {
    const name = randomUUID();
    const work = () => insert(pool, name).then(() => Promise.reject(errorWith(status)));
    const request = await serve(protection(options), work);
    return [...(await twice(request, key)), await effects(name)];
  }

  test(`${framework}: a thrown redirect keeps the write`, async () => {
    for (const atomic of [true, false])
      assert.deepEqual(await outcomeOf(303, { atomic }, newKey()), ['303', '303 replay', 1]);
    assert.deepEqual(await outcomeOf(303, { atomic: true }), ['303', '303', 2]);
  });

  test(`${framework}: an error with another service's redirect is a failure`, async () => {
    assert.deepEqual(await outcomeOf(302, { atomic: true }, newKey()), ['303', '303', 0]);
  });
}

for (const atomic of [true, false]) {
  const ways = {
    Hono: (handler) => [protection({ atomic }).hono, handler],
    'keyed()': (handler) => [protection({ atomic }).keyed(handler)],
  };
  for (const [way, protectIn] of Object.entries(ways)) {
    test(`${way}: a thrown HTTPException keeps the write and the handler's headers (atomic: ${atomic})`, async () => {
      const name = randomUUID();
      const create = async (c) => {
        await insert(pool, name);
        c.header('Order', '7');
        throw new HTTPException(202, { message: 'accepted' });
      };
      const app = new Hono().post('/', ...protectIn(create));
      const key = newKey();
      for (const headers of [{}, { 'Idempotency-Key': key }, { 'Idempotency-Key': key }]) {
        const response = await app.request('/', { method: 'POST', headers });
        const seen = [response.status, response.headers.get('order'), await response.text()];
        assert.deepEqual(seen, [202, '7', 'accepted']);
      }
      assert.equal(await effects(name), 2);
    });
  }

  test(`Hono: a handler that returns no response gets a 500, as without a key (atomic: ${atomic})`, async () => {
    const app = new Hono().onError((error, c) => c.text('failed', 500));
    app.use(protection({ atomic }).hono).post('/', (c) => void c.json({}, 409));
    for (const key of [undefined, newKey()])
      assert.deepEqual(await twice(fromHono(app), key), ['500', '500']);
  });
}

/** The retry of a request with own commits whose handler has thrown this. */
async function retryAfter(thrown, { writes = true, ...options } = {}) {
  const { send, errors } = service(async ({ write, run }) => {
    if (writes) await write();
    if (run === 1) throw thrown;
  }, options);
  await send();
  assert.deepEqual(errors, [thrown]);
  return send();
}

const REFUSALS = {
  'a Response': (status) => new Response(null, { status }),
  'HTTPException of Hono': (status) => new HTTPException(status),
  'error() of SvelteKit': (status) => ({ status, body: { message: 'refused' } }),
  'data() of React Router': (status) => ({ type: 'DataWithResponseInit', init: { status } }),
  'an error of Next.js': (status) =>
    Object.assign(new Error('refused'), { digest: `NEXT_HTTP_ERROR_FALLBACK;${status}` }),
};
for (const [kind, refusal] of Object.entries(REFUSALS)) {
  test(`keyed(): with own commits, the status of ${kind} decides about the retry`, async () => {
    assert.equal(await retryAfter(refusal(401)), '201');
    const routes = { '/': { temporaryStatuses: [403] } };
    assert.equal(await retryAfter(refusal(403), { routes }), '201');
    assert.equal(await retryAfter(refusal(403)), '409 response_not_kept');
    assert.equal(await retryAfter(refusal(403), { writes: false }), '201');
    assert.equal(await retryAfter(refusal(500)), '409 outcome_unknown');
  });
}

test('keyed(): the 429 of another service does not let a retry write again', async () => {
  const bank = await listen(express().use((req, res) => res.sendStatus(429)));
  const ofClient = Object.assign(errorWith(429), { body: 'slow down' });
  for (const thrown of [ofClient, await bank({}, '/')])
    assert.equal(await retryAfter(thrown), '409 outcome_unknown');
});
