// The option routes in an application that is mounted below a path prefix.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import express from 'express';
import { Hono } from 'hono';
import { Hono as Hono4 } from 'hono-4';
import Koa from 'koa';
import mount from 'koa-mount';
import { protect } from 'pg-idempotency';
import { fetchFrom, listen } from './entries.mjs';
import { newPool } from './own_commits.mjs';
import { principal } from './support.mjs';

const pool = newPool();
const ok = (req, res) => res.end();

function inHono(App, { hono }) {
  const app = new App().use(hono).post('*', (c) => c.text(''));
  const outer = new App().route('/shops', new App().route('/:shop', app));
  return (init, target) => outer.request(target, init);
}

/** Each serves /login and /admin/login below the prefix /shops/7. */
const APPLICATIONS = {
  Express(middleware) {
    const app = express().use(middleware).post(['/login', '/admin/login'], ok);
    return listen(express().use('/shops', express().use('/:shop', app)));
  },
  'idempotentRoutes()'({ idempotentRoutes }) {
    const app = express().post('/login', ok).use('/admin', express.Router().post('/login', ok));
    return listen(express().use('/shops/:shop', idempotentRoutes(app)));
  },
  async Fastify({ fastify }) {
    const login = async (scope) => void scope.post('/login', async () => '');
    const shop = async (scope) => {
      await scope.register(fastify);
      await scope.register(login).register(login, { prefix: '/admin' });
    };
    const app = (await import('fastify')).default().register(shop, { prefix: '/shops/:shop' });
    await app.listen({ host: '127.0.0.1', port: 0 });
    return fetchFrom(app.server);
  },
  Koa({ koa }) {
    const app = new Koa().use(koa).use((ctx) => (ctx.body = ''));
    return listen(new Koa().use(mount('/shops', mount('/7', app))));
  },
  Hono: (made) => inHono(Hono, made),
  'Hono 4': (made) => inHono(Hono4, made),
};

for (const [name, serve] of Object.entries(APPLICATIONS)) {
  test(`${name}: a rule applies with the prefix and without it`, async () => {
    for (const pattern of ['POST /login', 'POST /shops/*/login']) {
      const routes = { [pattern]: { keyRequired: true } };
      const options = { principal: () => principal, atomic: false, routes };
      const request = await serve(protect(pool, options));
      const statusOf = async (path) =>
        (await request({ method: 'POST' }, `/shops/7${path}`)).status;
      assert.deepEqual([await statusOf('/login'), await statusOf('/admin/login')], [400, 200]);
    }
  });
}
