// Serves one handler through each entry point of the package.
// NestJS and Fastify take a second to load, so a file loads them only if it uses them.
import { once } from 'node:events';
import { parse } from 'node:querystring';
import { after } from 'node:test';
import express from 'express';
import multer from 'multer';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { principal } from './support.mjs';

/** @typedef {{ status?: number, headers?: Record<string, string>, body?: string }} Reply */
/** @typedef {(idempotency: import('pg-idempotency').Idempotency) => Promise<Reply>} Run */
/**
 * @typedef {(respond: (status: number) => void, socket: import('node:net').Socket) => void} Hook
 */
/** @typedef {(init: RequestInit, target: string) => Promise<Response>} Fetch */

const toClose = [];
after(() => Promise.all(toClose.map((close) => close())));

/**
 * @param {import('node:http').Server} server
 * @returns {Fetch}
 */
export function fetchFrom(server) {
  toClose.push(() => server.close());
  return (init, target) => fetch(`http://127.0.0.1:${server.address().port}${target}`, init);
}

/**
 * Serves an application of Express, Koa or node:http until the tests of the file have ended.
 * @param {{ listen: (port: number, host: string) => import('node:http').Server }} app
 * @returns {Promise<Fetch>}
 */
export async function listen(app) {
  const server = app.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return fetchFrom(server);
}

/**
 * Resolves when the client of a socket or of a stream of HTTP/2 has gone. While a keyed handler
 * runs, no listener learns of that, so this sees the events before the package does.
 * @param {import('node:events').EventEmitter} connection
 * @param {string[]} [events]
 */
export function hangUpOf(connection, events = ['end', 'close']) {
  return new Promise((resolve) => {
    const { emit } = connection;
    connection.emit = (event, ...args) => {
      if (events.includes(event)) setImmediate(resolve);
      return emit.call(connection, event, ...args);
    };
  });
}

/** An application of NestJS, in which the method create() of this class serves POST. */
export async function nestWith(Orders) {
  const { Controller, Module, Post } = await import('@nestjs/common');
  const { NestFactory } = await import('@nestjs/core');
  class Shop {}
  const { prototype } = Orders;
  Post(['/', '/:first', '/:first/:second'])(
    prototype,
    'create',
    Object.getOwnPropertyDescriptor(prototype, 'create'),
  );
  Controller()(Orders);
  Module({ controllers: [Orders] })(Shop);
  return NestFactory.create(Shop, { logger: false });
}

/** @param {Hook} hook */
const middlewareOf = (hook) => (req, res, next) => {
  hook((status) => res.status(status).send('too slow'), req.socket);
  next();
};

/** @param {Run} run */
const onExpress = (run) => async (req, res) => {
  const { status, headers, body } = await run(req.idempotency);
  res.status(status).set(headers).send(body);
};

/**
 * The hook runs in front of the package. It gets a function that responds with a status,
 * and the socket.
 * @type {Record<string, (made: any, run: Run, hook: Hook) => Promise<Fetch>>}
 */
const services = {
  async Express({ idempotent }, run, hook) {
    const app = express().set('env', 'test'); // it logs no errors then
    app.use(middlewareOf(hook), express.urlencoded(), multer().any(), idempotent(onExpress(run)));
    return listen(app);
  },

  async Fastify({ fastify }, run, hook) {
    const { default: Fastify } = await import('fastify');
    const app = Fastify();
    const form = 'application/x-www-form-urlencoded';
    app.addContentTypeParser(form, { parseAs: 'string' }, async (request, text) => parse(text));
    await app.register(import('@fastify/multipart'), { attachFieldsToBody: true });
    app.addHook('onRequest', async (request, reply) =>
      hook((status) => reply.code(status).send('too slow'), request.socket),
    );
    await app.register(fastify);
    const respond = async (request, reply) => {
      const { status, headers, body } = await run(request.idempotency);
      return reply.code(status).headers(headers).send(body);
    };
    app.post('/', respond).post('/*', respond);
    await app.listen({ host: '127.0.0.1', port: 0 });
    return fetchFrom(app.server);
  },

  async NestJS({ interceptor }, run, hook) {
    class Orders {
      create(req, res) {
        return onExpress(run)(req, res);
      }
    }
    const { Req, Res } = await import('@nestjs/common');
    const { prototype } = Orders;
    Req()(prototype, 'create', 0);
    Res()(prototype, 'create', 1);
    const app = await nestWith(Orders);
    app.use(middlewareOf(hook), multer().any()).useGlobalInterceptors(interceptor);
    return fetchFrom(await app.listen(0, '127.0.0.1'));
  },

  async 'keyed()'({ keyed }, run) {
    const POST = keyed(async (request) => {
      const { status, headers, body } = await run(request.idempotency);
      return new Response(body, { status, headers });
    });
    const failed = () => new Response(null, { status: 500 });
    return (init, target) => POST(new Request(`http://shop.test${target}`, init)).catch(failed);
  },
};

export const entries = Object.keys(services);

/**
 * For a rule in the code that all entry points share. The files choose different ones, and
 * COMBINATIONS=all takes them all.
 * @param {string} usual
 */
export const someEntries = (usual) => (process.env.COMBINATIONS === 'all' ? entries : [usual]);

/**
 * Serves POST. Returns send(key, form, { target, headers, signal }), the errors that were reported,
 * and the original pool.
 * @param {string} entry
 * @param {(context: { pool: pg.Pool } & import('pg-idempotency').Idempotency) => Promise<Reply |
 *   void>} handler
 * @param {Partial<import('pg-idempotency').Options>} [options]
 * @param {{ hook?: Hook, poolOptions?: pg.PoolConfig }} [settings] keyed() has no hook
 */
export async function serveIn(entry, handler, options, { hook = () => {}, poolOptions } = {}) {
  const original = new pg.Pool(poolOptions);
  toClose.push(() => original.end());
  const errors = [];
  const onEvent = ({ event, error }) => event === 'failed' && errors.push(error.message);
  const made = idempotency(original, {
    principal: () => principal,
    onEvent,
    atomic: true,
    ...options,
  });
  const run = async (own) => ({
    status: 201,
    headers: {},
    ...(await handler({ ...own, pool: made.pool })),
  });
  const request = await services[entry](made, run, hook);
  const send = async (key, body, { target = '/', headers: others, signal } = {}) => {
    const headers = { ...(key && { 'Idempotency-Key': key }), ...others };
    const response = await request(
      { method: 'POST', headers, body, signal, redirect: 'manual' },
      target,
    );
    return { status: response.status, headers: response.headers, text: await response.text() };
  };
  return { send, errors, original };
}
