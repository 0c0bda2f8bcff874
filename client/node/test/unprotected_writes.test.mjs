// Writes with a key that succeed without having met the package.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { createAdaptorServer } from '@hono/node-server';
import express from 'express';
import express4 from 'express-4';
import { Hono } from 'hono';
import Koa from 'koa';
import { fetchFrom, listen, nestWith } from './entries.mjs';
import { logged, nameIn, newPath, pool, post, postTwice, protection } from './log_support.mjs';
import { insert, newKey, principal } from './support.mjs';

const write = () => insert(pool, 'missed');
const create = (req, res) => write().then(() => res.status(201).end());
const signedIn = (options) => protection({ principal: () => principal, ...options });

async function fastifyWith(build) {
  const app = (await import('fastify')).default();
  await build(app, async (request, reply) => reply.code(201).send());
  await app.listen({ host: '127.0.0.1', port: 0 });
  return fetchFrom(app.server);
}

/** The package misses the path. Each has the words of its remedy. */
const APPLICATIONS = {
  'a handler behind a middleware of Express': [
    /idempotent\(handler\)/,
    (made, path) => listen(made.idempotentRoutes(express().use(path, create))),
  ],
  'a handler behind a middleware of Express 4': [
    /idempotent\(handler\)/,
    (made, path) => listen(made.idempotentRoutes(express4().use(path, create))),
  ],
  'a route after idempotentRoutes()': [
    /before protection\.idempotentRoutes/,
    (made, path) =>
      listen(express().use(made.idempotentRoutes(express.Router()).post(path, create))),
  ],
  'a mounted application': [
    /mounted application/,
    (made, path) => listen(made.idempotentRoutes(express().use(express().post(path, create)))),
  ],
  'a route before the middleware of Express': [
    /after app\.use\(protection\)/,
    (made, path) => listen(express().post(path, create).use(made)),
  ],
  'a route beside a wrapped one': [
    /idempotent\(handler\)/,
    (made, path) => listen(express().post(path, create).use(made.idempotent(create))),
  ],
  'a route after a wrapped router': [
    /idempotent\(handler\)/,
    (made, path) => listen(express().use(made.idempotent(express.Router())).post(path, create)),
  ],
  'a middleware of NestJS': [
    /useGlobalInterceptors/,
    async ({ interceptor }, path) => {
      const app = await nestWith(
        class {
          create() {}
        },
      );
      app.use(path, create).useGlobalInterceptors(interceptor);
      return fetchFrom(await app.listen(0, '127.0.0.1'));
    },
  ],
  'a route before the plugin of Fastify': [
    /app\.register.*before your routes/,
    ({ fastify }, path) => fastifyWith((app, respond) => app.post(path, respond).register(fastify)),
  ],
  'a route outside of the scope of that plugin': [
    /outside of other plugins/,
    ({ fastify }, path) =>
      fastifyWith(async (app, respond) => {
        await app.register(async (scope) => void (await scope.register(fastify)));
        app.post(path, respond);
      }),
  ],
  'a route before the middleware of Koa': [
    /protection\.koa/,
    ({ koa }, path) =>
      listen(
        new Koa().use((ctx, next) => (ctx.path === path ? (ctx.status = 201) : next())).use(koa),
      ),
  ],
  'a route before the middleware of Hono': [
    /protection\.hono/,
    ({ hono }, path) =>
      listen(createAdaptorServer(new Hono().post(path, (c) => c.body(null, 201)).use(hono))),
  ],
};

for (const [name, [remedy, serve]] of Object.entries(APPLICATIONS)) {
  test(`${name} is named once, and the rule exclude silences that name`, async () => {
    const [path, excluded] = [newPath(), newPath()];
    const routes = { [`POST ${excluded}`]: { exclude: true } };
    for (const target of [path, excluded]) {
      const request = await serve(signedIn({ routes }), target);
      await post(request, '/other', { key: null }); // it shows the package its server
      assert.deepEqual(await postTwice(request, target), ['201', '201']);
    }
    const [warning, ...others] = await logged(path);
    assert.match(warning, /never met/);
    assert.match(warning, remedy);
    assert.doesNotMatch(warning, /exclude/);
    assert.deepEqual([nameIn(warning), others, await logged(excluded)], [`POST ${path}`, [], []]);
  });
}

test('errors, reads and requests without a key are not named', async () => {
  const path = newPath();
  const respond = (req, res) => res.sendStatus(Number(req.query.status ?? 201));
  const request = await listen(signedIn().idempotentRoutes(express().use(`${path}/a`, respond)));
  for (const status of [307, 401, 422, 500]) await post(request, `${path}/a?status=${status}`);
  assert.equal(await post(request, `${path}/b`), '404');
  await post(request, `${path}/a`, { method: 'GET' });
  await post(request, `${path}/a`, { key: null });
  await post(request, `${path}/a`, { key: null, body: new URLSearchParams({ sku: 'A-1' }) });
  assert.deepEqual(await logged(path), []);
});

test('a form with the hidden field is named', async () => {
  const path = newPath();
  const app = express().use(path, express.urlencoded(), (req, res) => res.redirect(303, '/'));
  const body = new URLSearchParams({ idempotency_key: newKey() });
  await post(await listen(signedIn().idempotentRoutes(app)), path, { key: null, body });
  assert.match((await logged(path)).join(), /never met/);
});

/** The authentication responds with the status in the query. */
const statusIn = (url) => Number(/status=(\d+)/.exec(url)?.[1]);
const authenticate = (req, res, next) =>
  statusIn(req.url) ? res.status(statusIn(req.url)).location('/login').end() : next();
const authenticateInFastify = async ({ url }, reply) =>
  statusIn(url) ? reply.code(statusIn(url)).header('Location', '/login').send() : undefined;

const REDIRECTS = [301, 302];
const ALL_REDIRECTS = [301, 302, 303];

/** Protected routes, each with the statuses of its authentication that are not logged. */
const AUTHENTICATED = {
  'middleware of Express': [
    REDIRECTS,
    (made, path) => listen(express().use(authenticate, made).post(path, create)),
  ],
  'a route with the middleware of Express': [
    ALL_REDIRECTS,
    (made, path) => listen(express().post(path, authenticate, made, create)),
  ],
  'a route with a wrapped handler': [
    ALL_REDIRECTS,
    (made, path) => listen(express().post(path, authenticate, made.idempotent(create))),
  ],
  'a route with steps': [
    ALL_REDIRECTS,
    (made, path) => listen(express().post(path, authenticate, made.inSteps(create))),
  ],
  'idempotentRoutes()': [
    ALL_REDIRECTS,
    (made, path) => listen(made.idempotentRoutes(express().post(path, authenticate, create))),
  ],
  'a guard of NestJS': [
    REDIRECTS,
    async ({ interceptor }) => {
      const app = await nestWith(
        class {
          create() {}
        },
      );
      app.useGlobalGuards({ canActivate: (execution) => !statusIn(execution.getArgs()[0].url) });
      app.useGlobalFilters({ catch: (error, host) => authenticate(...host.getArgs()) });
      return fetchFrom(await app.useGlobalInterceptors(interceptor).listen(0, '127.0.0.1'));
    },
  ],
  'a hook before the plugin of Fastify': [
    REDIRECTS,
    ({ fastify }, path) =>
      fastifyWith(async (app, respond) => {
        await app.addHook('onRequest', authenticateInFastify).register(fastify);
        app.post(path, respond);
      }),
  ],
  'a hook of a route of Fastify': [
    ALL_REDIRECTS,
    ({ fastify }, path) =>
      fastifyWith(async (app, respond) => {
        await app.register(fastify);
        app.post(path, { preHandler: authenticateInFastify }, respond);
      }),
  ],
  'middleware of Koa': [
    REDIRECTS,
    ({ koa }) =>
      listen(
        new Koa()
          .use((ctx, next) => (statusIn(ctx.url) ? (ctx.status = statusIn(ctx.url)) : next()))
          .use(koa)
          .use((ctx) => write().then(() => (ctx.status = 201))),
      ),
  ],
  'middleware of Hono': [
    REDIRECTS,
    ({ hono }, path) => {
      const app = new Hono().use(async (c, next) =>
        statusIn(c.req.url) ? c.body(null, statusIn(c.req.url)) : next(),
      );
      app.use(hono).post(path, (c) => write().then(() => c.body(null, 201)));
      return listen(createAdaptorServer(app));
    },
  ],
};

for (const [name, [silent, serve]] of Object.entries(AUTHENTICATED)) {
  test(`${name}: the way to a login is not logged, or at least not with the rule exclude`, async () => {
    const path = `${newPath()}/orders`;
    const request = await serve(signedIn(), path);
    const missed = async () => (await logged(path)).filter((line) => line.includes('never met'));
    assert.equal(await post(request, path), '201');
    for (const status of silent)
      assert.equal(await post(request, `${path}?status=${status}`), `${status}`);
    assert.deepEqual(await missed(), []);

    // A login page with the status 200 looks like the success of an unprotected handler.
    for (const status of [303, 200]) await post(request, `${path}?status=${status}`);
    for (const warning of await missed()) {
      assert.match(warning, /in place of a protected handler.*nothing is wrong/);
      assert.doesNotMatch(warning, /exclude/);
    }
  });
}

const redirect = (req, res) => write().then(() => res.redirect('/thanks'));
const UNPROTECTED = {
  Express: (made, path) => listen(express().post(path, redirect).use(made)),
  'Express with another method that is protected'(made, path) {
    const app = express();
    app.route(path).put(made, create).post(redirect);
    return listen(app.use(made));
  },
  Fastify: ({ fastify }, path) =>
    fastifyWith((app) => app.post(path, (_, reply) => reply.redirect('/thanks')).register(fastify)),
};
for (const [framework, serve] of Object.entries(UNPROTECTED)) {
  test(`${framework}: an unprotected route that redirects with 302 is named`, async () => {
    const path = newPath();
    const request = await serve(signedIn(), path);
    await post(request, '/other', { key: null }); // it shows the package its server
    assert.equal(await post(request, path), '302');
    assert.match((await logged(path)).join(), /never met/);
  });
}

test('a route in the second of two wrapped routers is not named', async () => {
  const [path, { idempotent }] = [newPath(), signedIn()];
  const routers = [express.Router(), express.Router().post(path, create)];
  const request = await listen(express().use(express.urlencoded(), routers.map(idempotent)));
  const form = { key: null, body: new URLSearchParams({ idempotency_key: newKey() }) };
  for (const init of [{}, form])
    assert.deepEqual(await postTwice(request, path, init), ['201', '201 replay']);
  assert.deepEqual(await logged(path), []);
});

test('a request that Express hands on to keyed() is not named', async () => {
  const [path, made] = [newPath(), signedIn()];
  const POST = made.keyed(() => write().then(() => new Response(null, { status: 201 })));
  const app = express().use(async ({ method, headers }, res) => {
    const response = await POST(new Request(`http://shop.test${path}`, { method, headers }));
    res.sendStatus(response.status);
  });
  await postTwice(await listen(made.idempotentRoutes(app)), path);
  assert.deepEqual(await logged(path), []);
});

test('a function in the option routes can exclude a route, and gets only its usual request', async () => {
  const [path, excluded] = [newPath(), newPath()];
  const routes = (req) => ({ exclude: req.originalUrl === excluded });
  const request = await listen(signedIn({ routes }).idempotentRoutes(express().use(create)));
  for (const target of [path, excluded]) await post(request, target);
  assert.deepEqual([(await logged(path)).length, await logged(excluded)], [1, []]);

  const asked = [];
  const { koa } = signedIn({ routes: (ctx) => void asked.push(ctx.path) });
  const [, serveKoa] = APPLICATIONS['a route before the middleware of Koa'];
  const requestKoa = await serveKoa({ koa }, path);
  for (const target of ['/other', path]) await post(requestKoa, target);
  assert.deepEqual(asked, ['/other']);
});

test('many calls of protect() add one listener to a server', async () => {
  const app = express().use((req, res, next) => signedIn()(req, res, next), create);
  const server = app.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const request = fetchFrom(server);
  for (let count = 0; count < 3; count++) await post(request, '/', { key: null });
  assert.equal(server.listenerCount('request'), 2);
});
