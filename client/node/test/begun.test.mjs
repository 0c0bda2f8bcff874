// In one transaction, a handler that throws after it has begun its response commits nothing. Error
// handlers often just end a response whose head has left, and the package may not see the error.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import express from 'express';
import Fastify from 'fastify';
import { Hono } from 'hono';
import Koa from 'koa';
import { fetchFrom, listen, nestWith } from './entries.mjs';
import { newPath, pool, postTwice, protection } from './log_support.mjs';
import { effects, insert, principal } from './support.mjs';

const signedIn = (options) => protection({ principal: () => principal, atomic: true, ...options });

const BEGINNINGS = {
  'write()': (res) => res.write('started\n'),
  'writeHead()': (res) => res.writeHead(200),
  'flushHeaders()': (res) => res.flushHeaders(),
};

const endOrFail = (res) => (res.headersSent ? res.end() : res.writeHead(500).end('failed'));
const onError = (error, req, res, next) => endOrFail(res);

async function fastifyWith({ fastify }, handler) {
  const app = await Fastify().register(fastify);
  app.setErrorHandler((error, request, reply) => void endOrFail(reply.hijack().raw));
  await app.post('/*', handler).listen({ host: '127.0.0.1', port: 0 });
  return fetchFrom(app.server);
}

/** Each serves a function that gets Node's response, and rejects. */
const APPLICATIONS = {
  'the middleware of Express': (made, run) =>
    listen(express().use(made, (req, res) => run(res), onError)),
  'a wrapped handler of Express': ({ idempotent }, run) =>
    listen(
      express()
        .use(idempotent((req, res) => run(res)))
        .use(onError),
    ),
  'a wrapped router with its own error handler': ({ idempotent }, run) =>
    listen(express().use(idempotent(express.Router().use((req, res) => run(res), onError)))),
  'Koa with an error handler before the package': ({ koa }, run) =>
    listen(
      new Koa()
        .use((ctx, next) => next().catch(() => endOrFail(ctx.res)))
        .use(koa)
        .use((ctx) => run(ctx.res)),
    ),
  'Koa with an error handler after the package': ({ koa }, run) =>
    listen(
      new Koa()
        .use(koa)
        // Koa ignores a new status once the head has left.
        .use((ctx, next) => next().catch(() => Object.assign(ctx, { status: 500, body: 'failed' })))
        .use((ctx) => run(Object.assign(ctx.res, { statusCode: 200 }))),
    ),
  Fastify: (made, run) => fastifyWith(made, (request, reply) => run(reply.raw)),
  'Fastify with reply.send(error)': (made, run) =>
    fastifyWith(made, (request, reply) => void run(reply.raw).catch((error) => reply.send(error))),
  async NestJS({ interceptor }, run) {
    class Orders {
      create(res) {
        return run(res);
      }
    }
    (await import('@nestjs/common')).Res()(Orders.prototype, 'create', 0);
    const app = await nestWith(Orders);
    return fetchFrom(await app.useGlobalInterceptors(interceptor).listen(0, '127.0.0.1'));
  },
};

const failingAfter = (begin, name) => async (res) => {
  begin(res);
  await insert(pool, name);
  throw new Error('planned');
};

for (const [application, serve] of Object.entries(APPLICATIONS)) {
  for (const [call, begin] of Object.entries(BEGINNINGS)) {
    test(`${application}: an exception after ${call} commits nothing`, async () => {
      const name = randomUUID();
      const request = await serve(signedIn(), failingAfter(begin, name));
      const summaries = await postTwice(request, newPath());
      assert.deepEqual([summaries, await effects(name)], [['500', '500'], 0]);
    });
  }
}

test('Hono: a body that fails after its first part commits nothing', async () => {
  const name = randomUUID();
  const app = new Hono().onError((error, c) => c.text('failed', 500)).use(signedIn().hono);
  app.post('/', (c) => {
    const start = (controller) => controller.enqueue(Buffer.from('started\n'));
    return c.body(new ReadableStream({ start, pull: failingAfter(() => {}, name) }));
  });
  const summaries = await postTwice((init, path) => app.request(path, init), '/');
  assert.deepEqual([summaries, await effects(name)], [['500', '500'], 0]);
});

test('Fastify: a handler that has begun a raw response can end it after it has returned', async () => {
  const request = await fastifyWith(signedIn(), async (_, { raw }) => {
    raw.writeHead(201).write('one ');
    insert(pool, 'raw').then(() => raw.end('two'));
  });
  assert.deepEqual(await postTwice(request, '/'), ['201', '201 replay']);
});
