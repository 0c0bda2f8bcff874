// The log names a route as a rule in the option routes has to name it.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import express from 'express';
import express4 from 'express-4';
import { Hono } from 'hono';
import Koa from 'koa';
import mount from 'koa-mount';
import { fetchFrom, listen, nestWith } from './entries.mjs';
import { logged, nameIn, newPath, post, protection } from './log_support.mjs';
import { principal } from './support.mjs';

const ok = (req, res) => res.end();

const inExpress =
  (pattern, framework = express) =>
  (made, prefix) =>
    listen(framework().use(made).use(prefix, framework.Router().post(pattern, ok)));

const inRouters = (framework) => (made, prefix) => {
  const shops = framework.Router().use('/:shop', framework.Router().post('/orders', ok));
  return listen(made.idempotentRoutes(framework().use(prefix, shops)));
};

const inFastify = (pattern) => async (made, prefix) => {
  const app = await (await import('fastify')).default().register(made.fastify);
  app.register(async (scope) => void scope.post(pattern, async () => ''), { prefix });
  await app.listen({ host: '127.0.0.1', port: 0 });
  return fetchFrom(app.server);
};

const inHono = (pattern) => (made, prefix) => {
  const shop = new Hono().post(pattern, (c) => c.text(''));
  const app = new Hono().use(made.hono).route(prefix, shop);
  return (init, path) => app.request(path, init);
};

const inKoa = (made, prefix) =>
  listen(
    new Koa().use(
      mount(
        prefix,
        new Koa().use(made.koa).use((ctx) => (ctx.body = '')),
      ),
    ),
  );

/** @param {(request: Request, prefix: string) => unknown} argumentOf the handler */
const inKeyed = (argumentOf) => (made, prefix) => (init, path) => {
  const request = new Request(`http://shop.test${path}`, init);
  return made.keyed(() => new Response())(argumentOf(request, prefix));
};

const inSvelteKit = (id) => inKeyed((request, prefix) => ({ request, route: { id: prefix + id } }));

const shopIn = (url) => decodeURIComponent(url.split('/').at(-2));

/** @param {(shop: string) => object | undefined} paramsOf the route */
const inNext = (paramsOf) => (made) => (init, path) => {
  const request = new Request(`http://shop.test${path}`, init);
  return made.keyed(() => new Response())(request, {
    params: Promise.resolve(paramsOf(shopIn(path))),
  });
};

async function inNest({ interceptor }, prefix) {
  const app = await nestWith(
    class {
      create() {}
    },
  );
  app.setGlobalPrefix(prefix).useGlobalInterceptors(interceptor);
  return fetchFrom(await app.listen(0, '127.0.0.1'));
}

const SHOPS = ['/north/orders', '/s%C3%BCd/orders/?page=2'];
const NUMBERS = ['/7/orders', '/8/orders'];
const SLUGS = ['/north/orders', '/s%C3%BCd/orders'];

/** The application, paths of one route below its prefix, and the name below that prefix. */
const ROUTES = {
  'a router of Express': [inExpress('/:shop/orders'), SHOPS, '/:shop/orders'],
  'a list of paths': [inExpress(['/all', '/:shop/orders']), SHOPS, '/:shop/orders'],
  'a parameter inside of a segment': [inExpress('/report-:name'), ['/report-a', '/report-b'], '/*'],
  'a literal colon': [inExpress('/orders\\:batch'), ['/orders:batch'], '/orders:batch'],
  'a parameter with a regular expression': [
    inExpress('/:code([a-z]+)', express4),
    ['/a', '/b'],
    '/:code',
  ],
  'a path with a star': [
    (made) => listen(express().use(made).post('/*rest', ok)),
    ['/a*b/:c'],
    '/a%2ab/%3ac',
  ],
  'a parameter in the mount path of a router': [inRouters(express), SHOPS, '/:shop/orders'],
  'a parameter in such a path of Express 4': [inRouters(express4), SHOPS, '/:shop/orders'],
  'a parameter in the mount path of an application': [
    (made, prefix) =>
      listen(express().use(`${prefix}/:shop`, express().use(made).post('/orders', ok))),
    SHOPS,
    '/:shop/orders',
  ],
  'a digit in the mount path of a router': [
    (made, prefix) =>
      listen(express().use(made).use(`${prefix}/v2`, express.Router().post('/orders', ok))),
    ['/v2/orders'],
    '/v2/orders',
  ],
  'a wildcard of Express': [inExpress('/files/*rest'), ['/files/a', '/files/b/c'], '/files/**'],
  'a wildcard of Express 4': [
    inExpress('/files/*', express4),
    ['/files/a', '/files/b/c'],
    '/files/**',
  ],
  'a wildcard whose handler replaces the parameters': [
    (made, prefix) => {
      const route = (req, res) => ok(Object.assign(req, { params: {} }), res);
      return listen(made.idempotentRoutes(express().all(`${prefix}/*rest`, route)));
    },
    ['/a', '/b/c'],
    '/**',
  ],
  'a wildcard of Hono': [inHono('/files/*'), ['/files/a', '/files/b/c'], '/files/**'],
  'a prefix of Fastify': [inFastify('/:shop/orders'), SLUGS, '/:shop/orders'],
  'a wildcard of Fastify': [inFastify('/files/*'), ['/files/a', '/files/b/c'], '/files/**'],
  'two parameters of Fastify': [inFastify('/at/:x-:y'), ['/at/a-b', '/at/c-d'], '/at/*'],
  'a prefix of NestJS': [inNest, SHOPS, '/:first/:second'],
  'a route of Hono': [inHono('/:shop{[^/]+}/orders'), SLUGS, '/:shop/orders'],
  'Koa without a router': [inKoa, ['/orders/7', `/orders/${randomUUID()}`], '/orders/*'],
  'a route of SvelteKit': [inSvelteKit('/(app)/[shop=word]/orders'), SLUGS, '/:shop/orders'],
  'a wildcard of SvelteKit': [inSvelteKit('/files/[...rest]'), ['/files/a/b'], '/files/**'],
  'an optional parameter of SvelteKit': [inSvelteKit('/[[shop]]/orders'), NUMBERS, '/*/orders'],
  'a handler without a framework': [inKeyed((request) => request), NUMBERS, '/*/orders'],
  'the parameters of Next.js': [inNext((shop) => ({ shop })), SLUGS, '/:shop/orders'],
  'a digit in a fixed route of Next.js': [inNext(() => undefined), ['/v2/orders'], '/v2/orders'],
  'a wildcard of Next.js': [inNext((id) => ({ all: [id, 'orders'] })), NUMBERS, '/:id/orders'],
  'the parameters of React Router': [
    inKeyed((request) => ({ request, params: { shop: shopIn(request.url) } })),
    SLUGS,
    '/:shop/orders',
  ],
};

for (const [kind, [serve, paths, name]] of Object.entries(ROUTES)) {
  test(`${kind} has one name in the log, which a rule can use`, async () => {
    const prefix = newPath();
    const options = { principal: () => principal, action: () => randomUUID() };
    const before = await serve(protection(options), prefix);
    for (const path of paths) await post(before, prefix + path);
    const names = (await logged(prefix)).map(nameIn);
    assert.deepEqual(names, [`POST ${prefix}${name}`]);

    const routes = { [names[0]]: { keyRequired: true } };
    const after = await serve(protection({ ...options, routes }), prefix);
    for (const path of paths) assert.equal(await post(after, prefix + path, { key: null }), '400');
  });
}

test('a route that has passed the request on does not give it its name', async () => {
  const prefix = newPath();
  const app = express().use(protection({ principal: () => principal }));
  app.post([`${prefix}/*rest`], (req, res, next) => next()).use(ok);
  await post(await listen(app), `${prefix}/orders`);
  assert.deepEqual((await logged(prefix)).map(nameIn), [`POST ${prefix}/orders`]);
});

test('a refusal in front of the routes has the name of its route', async () => {
  const prefix = newPath();
  const made = protection({ principal: () => principal });
  const request = await inExpress('/:shop/orders')(made, prefix);
  for (const path of SHOPS) assert.equal(await post(request, prefix + path, { key: 'a' }), '400');
  assert.deepEqual((await logged(prefix)).map(nameIn), [`POST ${prefix}/:shop/orders`]);
});

/** These have no template for the pages of a site. */
const CATCH_ALL = {
  'a wildcard of Express': inExpress('/*rest'),
  'a regular expression of Express': inExpress(/^\/(.*)$/),
  'a wildcard of Fastify': inFastify('/*'),
  'a wildcard of Hono': inHono('*'),
  'Koa without a router': inKoa,
};
const WORDS = ['contact-us', 'createPaymentIntent', 'x'.repeat(19)];
const IDS = ['4711', 'v2', randomUUID(), 'ada%40example.com', 'x'.repeat(20)];

for (const [kind, serve] of Object.entries(CATCH_ALL)) {
  test(`${kind}: a segment with a digit or 20 characters is a star`, async () => {
    const section = newPath();
    const request = await serve(protection({ principal: () => principal }), '/');
    for (const page of [...WORDS, 'contact-us?from=ad', ...IDS])
      await post(request, `${section}/${page}`);
    const names = [...WORDS, '*'].map((page) => `POST ${section}/${page}`);
    assert.deepEqual((await logged(section)).map(nameIn), names);
  });
}

test('made-up paths get a limited number of lines', async () => {
  const section = newPath();
  const request = await inHono('*')(protection(), '/');
  for (let count = 0; count < 300; count++) await post(request, `${section}${newPath()}`);
  assert.equal((await logged(section)).length, 200);
});
