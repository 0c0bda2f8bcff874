// The warning about a cookie that a replay lacks.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import express from 'express';
import Fastify from 'fastify';
import { Hono } from 'hono';
import Koa from 'koa';
import { fetchFrom, listen } from './entries.mjs';
import { logged, newPath, post, protection } from './log_support.mjs';
import { principal } from './support.mjs';

/** Middleware sets the cookie csrf for each request, and the handler sets the given cookies. */
const services = {
  Express({ middleware }, cookies) {
    const outer = (req, res, next) => res.cookie('csrf', '1') && next();
    const handler = (req, res) => {
      for (const cookie of cookies) res.append('Set-Cookie', cookie);
      res.json({});
    };
    return listen(express().use(outer, middleware, handler));
  },
  async Fastify({ fastify }, cookies) {
    const app = Fastify();
    app.addHook('onRequest', async (request, reply) => void reply.header('Set-Cookie', 'csrf=1'));
    await app.register(fastify);
    app.post('/*', async (request, reply) => {
      for (const cookie of cookies) reply.header('Set-Cookie', cookie);
      return {};
    });
    await app.listen({ host: '127.0.0.1', port: 0 });
    return fetchFrom(app.server);
  },
  Hono({ hono }, cookies) {
    const outer = (c, next) => (c.header('Set-Cookie', 'csrf=1'), next());
    const app = new Hono().use(outer, hono).post('/*', (c) => {
      for (const cookie of cookies) c.header('Set-Cookie', cookie, { append: true });
      return c.json({});
    });
    return (init, path) => app.fetch(new Request(`http://shop.test${path}`, init));
  },
  Koa({ koa }, cookies) {
    const outer = async (ctx, next) => {
      ctx.append('Set-Cookie', 'csrf=1');
      await next();
      ctx.append('Set-Cookie', 'renewed=1');
    };
    const app = new Koa().use(outer).use(koa);
    app.use((ctx) => {
      for (const cookie of cookies) ctx.append('Set-Cookie', cookie);
      ctx.body = {};
    });
    return listen(app);
  },
};

/** Sends a request, and resolves with the names in the new warnings about cookies. */
async function warnedCookies(framework, cookies, rules) {
  const earlier = await logged('lacks the cookie');
  const path = newPath();
  const made = protection({ principal: () => principal, routes: { '/**': rules } });
  const request = await services[framework](made, cookies);
  assert.equal(await post(request, path), '200');
  const added = (await logged('lacks the cookie')).slice(earlier.length);
  return added.map((line) => /"(.*)"/.exec(line)[1]);
}

for (const atomic of [true, false]) {
  for (const framework of Object.keys(services)) {
    test(`${framework}, atomic: ${atomic}: a cookie of earlier middleware is not named`, async () => {
      assert.deepEqual(await warnedCookies(framework, [], { atomic }), []);
      assert.deepEqual(await warnedCookies(framework, ['login=1'], { atomic }), ['login']);
    });
  }

  test(`atomic: ${atomic}: a response with a secret is never replayed, so it gets no warning`, async () => {
    assert.deepEqual(await warnedCookies('Express', ['a=1'], { atomic, oneTimeSecret: true }), []);
  });
}

test('a cookie without a name does not show its value', async () => {
  assert.deepEqual(await warnedCookies('Express', ['hush; Path=/'], {}), ['']);
});
