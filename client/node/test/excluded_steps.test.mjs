// A handler in steps goes on working when the rule exclude switches the package off.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import express from 'express';
import Fastify from 'fastify';
import { Hono } from 'hono';
import { protect } from 'pg-idempotency';
import { fetchFrom, listen } from './entries.mjs';
import { post, postTwice } from './log_support.mjs';
import { newPool } from './own_commits.mjs';
import { effects, insert } from './support.mjs';

const pool = newPool();
const { inSteps, ...protection } = protect(pool, {
  principal: assert.fail,
  atomic: false,
  routes: { '/**': { exclude: true } },
});

const requestTo = (handler) => (init, path) =>
  handler(new Request(`http://shop.test${path}`, init));
const created = () => new Response(null, { status: 201 });

/** Each serves a function of request.idempotency, and then responds with 201. */
const services = {
  Express(run) {
    const handler = inSteps((req, res) => run(req.idempotency).then(() => res.sendStatus(201)));
    return listen(express().set('env', 'test').use(protection.middleware, handler));
  },
  async Fastify(run) {
    const app = await Fastify().register(protection.fastify);
    const handler = (request, reply) => run(request.idempotency).then(() => reply.code(201).send());
    await app.post('/', inSteps(handler)).listen({ host: '127.0.0.1', port: 0 });
    return fetchFrom(app.server);
  },
  Hono(run) {
    const handler = inSteps((c) => run(c.req.raw.idempotency).then(created));
    return requestTo(new Hono().use(protection.hono).post('/', handler).fetch);
  },
  'keyed()': (run) => requestTo(inSteps(({ idempotency }) => run(idempotency).then(created))),
};

for (const [framework, serve] of Object.entries(services)) {
  test(`${framework}: each request runs its steps, with a derived key of its own`, async () => {
    const name = randomUUID();
    const results = [];
    const request = await serve(async ({ step, key }) => {
      await step('write', () => insert(pool, name));
      results.push(await step('result', () => ({ key: key('bank'), at: new Date(0) })));
    });
    const statuses = [...(await postTwice(request, '/')), await post(request, '/', { key: null })];
    assert.deepEqual([statuses, await effects(name)], [['201', '201', '201'], 3]);
    assert.equal(new Set(results.map(({ key }) => key)).size, 3);
    assert.equal(results[0].at, '1970-01-01T00:00:00.000Z');
  });
}

test('a step that fails loses its own writes and hooks, and no others', async () => {
  const [kept, lost] = [randomUUID(), randomUUID()];
  const hooks = [];
  const request = await services.Express(async ({ step, onCommit }) => {
    const write = (name) => insert(pool, name).then(() => onCommit(() => hooks.push(name)));
    await step('first', () => write(kept));
    await step('second', async () => {
      await write(lost);
      throw Object.assign(new Error('of a bank'), { status: 409 });
    });
  });
  assert.equal(await post(request, '/'), '409');
  assert.deepEqual([await effects(kept), await effects(lost), hooks], [1, 0, [kept]]);
});
