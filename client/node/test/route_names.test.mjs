// The log names a route as a rule in the option routes has to name it.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import express from 'express';
import express4 from 'express-4';
import { Hono } from 'hono';
import { Hono as Hono4 } from 'hono-4';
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

const inHono =
  (pattern, App = Hono) =>
  (made, prefix) => {
    const shop = new App().post(pattern, (c) => c.text(''));
    const app = new App().use(made.hono).route(prefix, shop);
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

/** @param {(request: Request, params: object) => unknown[]} argumentsOf the handler */
const inKeyed = (argumentsOf) => (made) => (init, path) => {
  const request = new Request(`http://shop.test${path}`, init);
  const params = { shop: decodeURIComponent(path.split('/').at(-2)) };
  return made.keyed(() => new Response())(...argumentsOf(request, params));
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
  'a route of Hono 4': [inHono('/:shop{[^/]+}/orders', Hono4), SLUGS, '/:shop/orders'],
  'Koa without a router': [inKoa, ['/oauth2/7', `/oauth2/${randomUUID()}`], '/oauth2/:id'],
  'the parameters of SvelteKit': [
    inKeyed((request, params) => [{ request, params }]),
    SLUGS,
    '/:shop/orders',
  ],
  'the parameters of Next.js': [
    inKeyed((request, params) => [request, { params: Promise.resolve(params) }]),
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
  const request = await inExpress('/:shop/orders')(
    protection({ principal: () => principal, keyFormat: 'uuid' }),
    prefix,
  );
  for (const path of SHOPS) assert.equal(await post(request, prefix + path, { key: 'a' }), '400');
  assert.deepEqual((await logged(prefix)).map(nameIn), [`POST ${prefix}/:shop/orders`]);
});

/** These serve all pages of a site from one route. Each has the name that the log gives a page. */
const CATCH_ALL = {
  'parameters of Express': [
    inExpress('/:section/:slug'),
    (page) => `/:section/:slug (path ${page})`,
  ],
  'a wildcard after a parameter': [
    inExpress('/:section/*rest'),
    (page) => `/:section/** (path ${page})`,
  ],
  'a wildcard of Express': [inExpress('/*rest'), (page) => page],
  'a regular expression of Express': [inExpress(/^\/(.*)$/), (page) => page],
  'parameters of Fastify': [
    inFastify('/:section/:slug'),
    (page) => `/:section/:slug (path ${page})`,
  ],
  'a wildcard of Fastify': [inFastify('/*'), (page) => page],
  'parameters of Hono': [inHono('/:section/:slug'), (page) => `/:section/:slug (path ${page})`],
  'a wildcard of Hono': [inHono('*'), (page) => page],
  'parameters of NestJS': [inNest, (page) => `/:first/:second (path ${page})`],
  'Koa without a router': [inKoa, (page) => page],
};

const TOKENS = [
  '4711',
  randomUUID(),
  'kXqTzRbWnLpAvHcYeMfJsD',
  'Zk_qTz-RbW8LpAvHcYeMfJ',
  'qxvbnkwzjtrplmhdgsfcyaeuio',
  'ada%40example.com',
  'aB3xK9',
];

const namesWith = async (text) =>
  (await logged(text)).map((warning) => /^pg-idempotency: POST (.*?) has /.exec(warning)[1]);

for (const [kind, [serve, nameOf]] of Object.entries(CATCH_ALL)) {
  test(`${kind}: the log names each page once, without its token`, async () => {
    const section = newPath();
    const request = await serve(protection({ principal: () => principal }), '/');
    for (const page of ['contact-us', 'jobs', 'contact-us?from=ad', ...TOKENS])
      await post(request, `${section}/${page}`);
    const pages = ['contact-us', 'jobs', ':id'].map((page) => `${section}/${page}`);
    assert.deepEqual(await namesWith(section), pages.map(nameOf));
  });
}

test('a page hides even a short code, because no rule is made of it', async () => {
  const section = newPath();
  const request = await inHono('/:section/:page')(protection({ principal: () => principal }), '/');
  for (const code of ['k7pw', 'Qwertz', 'qwhzkvbnmtrplsdx'])
    await post(request, `${section}/${code}`);
  assert.deepEqual(await namesWith(section), [`/:section/:page (path ${section}/:id)`]);
});

test('a page hides a parameter that is called a token', async () => {
  const section = newPath();
  const request = await inHono('/:section/:token')(protection({ principal: () => principal }), '/');
  await post(request, `${section}/qwhzkvbn`);
  assert.deepEqual(await namesWith(section), [`/:section/:token (path ${section}/:id)`]);
});

test('a name keeps the words of a procedure', async () => {
  const section = newPath();
  const procedures = [
    'createPaymentIntent',
    'user.updateProfile',
    'rotateAPIKeys',
    'RESET_PASSWORD',
    'addTagToPostById',
    'how-to-do-it',
    'v1beta2',
  ];
  const request = await inKoa(protection({ principal: () => principal }), '/');
  const paths = procedures.map((procedure) => `${section}/${procedure}`);
  for (const path of paths) await post(request, path);
  assert.deepEqual(await namesWith(section), paths);
});

test('made-up pages get a limited number of lines, and silence no other route', async () => {
  const [section, other] = [newPath(), newPath()];
  const made = protection();
  const request = await inHono('/:section/:slug')(made, '/');
  for (let count = 0; count < 300; count++) await post(request, `${section}${newPath()}`);
  assert.equal((await logged(section)).length, 200);
  await post(await inHono(other)(made, '/'), other);
  assert.equal((await logged(other)).length, 1);
});
