// A timeout responds for a handler that still runs, or its client hangs up. Either way, the request
// and its retry have one effect.
import assert from 'node:assert/strict';
import { AsyncResource } from 'node:async_hooks';
import { once } from 'node:events';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { after, test } from 'node:test';
import { HttpException, ServiceUnavailableException } from '@nestjs/common';
import express from 'express';
import { Hono } from 'hono';
import { HTTPException } from 'hono/http-exception';
import Koa from 'koa';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { from, timeout } from 'rxjs';
import { entries, fetchFrom, hangUpOf, listen, nestWith, serveIn } from './entries.mjs';
import { hurry, ignore, inTransaction, newEvent, newRows } from './rows.mjs';
import { newKey, principal, serve } from './support.mjs';

const servers = entries.filter((entry) => entry !== 'keyed()');
const original = new pg.Pool();
after(() => original.end());
const made = idempotency(original, { atomic: true, principal: () => principal, onEvent() {} });
const post = (key, init) => ({ method: 'POST', headers: { 'Idempotency-Key': key }, ...init });

/** A payment whose first run waits for the bank until the test lets it go on. */
function slowPayment() {
  const rows = newRows();
  const [atBank, paid, ended] = [newEvent(), newEvent(), newEvent()];
  return {
    rows,
    atBank: atBank.happened,
    async run(pool) {
      await rows.write(pool, 'order');
      const client = await pool.connect();
      atBank.happen();
      await paid.happened;
      await Promise.allSettled([rows.write(pool, 'pool'), rows.write(client, 'client')]);
      client.release();
      await inTransaction(pool, (other) => rows.write(other, 'transaction')).catch(ignore);
      ended.happen();
    },
    /** Resolves with the committed rows when the first run has ended. */
    async finish() {
      paid.happen();
      await ended.happened;
      return rows.take();
    },
  };
}
const ALL = ['client', 'order', 'pool', 'transaction'];

/** Expects that the first request fails and leaves no row, and that its retry succeeds. */
async function checkTimeout(payment, status, send) {
  assert.deepEqual([(await send()).status, await payment.finish()], [status, []]);
  assert.deepEqual([(await send()).status, await payment.rows.take()], [201, ALL]);
}

for (const entry of servers) {
  test(`${entry}: after a timeout's 503 with a key, the handler commits nothing`, async () => {
    const payment = slowPayment();
    let requests = 0;
    const hook = (respond) => void (++requests === 1 && payment.atBank.then(() => respond(503)));
    const { send } = await serveIn(entry, ({ pool }) => payment.run(pool), {}, { hook });
    const key = newKey();
    await checkTimeout(payment, 503, () => send(key));
  });

  test(`${entry}: after a timeout during the wait for the key, the handler does not start`, async () => {
    let timeOut;
    const hook = (respond) => (timeOut = respond);
    const rows = newRows();
    const { send, original: own } = await serveIn(
      entry,
      ({ pool }) => rows.write(pool, 'order'),
      {},
      { hook },
    );
    own.once('acquire', () => timeOut(503));
    const key = newKey();
    assert.deepEqual([(await send(key)).text, await rows.take()], ['too slow', []]);
    assert.deepEqual([(await send(key)).status, await rows.take()], [201, ['order']]);
  });

  test(`${entry}: a handler commits after its client has hung up, and the retry replays`, async () => {
    const payment = slowPayment();
    let socket;
    const hook = (respond, one) => (socket ??= one);
    const { send } = await serveIn(entry, ({ pool }) => payment.run(pool), {}, { hook });
    const key = newKey();
    await hangUp(
      payment.atBank,
      () => socket,
      (signal) => send(key, undefined, { signal }),
    );
    const early = await payment.finish();
    const { headers } = await send(key);
    const committed = [...early, ...(await payment.rows.take())];
    assert.deepEqual([headers.get('idempotent-replay'), committed], ['true', ALL]);
  });
}

/** Sends a request, hangs up at the event, and waits until the server has noticed. */
async function hangUp(event, socketOf, send) {
  const leaving = new AbortController();
  const refused = assert.rejects(send(leaving.signal));
  await event;
  const closed = hangUpOf(socketOf());
  leaving.abort();
  await Promise.all([refused, closed]);
}

const insideOfRouter = {
  responds: (res) => res.status(503).json({}),
  'writes its head first': (res) => res.writeHead(503).end(),
  'passes an error': (res, next) => next(Object.assign(new Error('too slow'), { status: 503 })),
};
for (const [kind, timeOut] of Object.entries(insideOfRouter)) {
  test(`a timeout inside of idempotent() that ${kind} stops the commits too`, async () => {
    const payment = slowPayment();
    let requests = 0;
    const send = await serve(async (req, res, pool) => {
      const { next } = req;
      if (++requests === 1) payment.atBank.then(() => setTimeout(() => timeOut(res, next)));
      await payment.run(pool);
      if (!res.headersSent) res.status(201).json({});
    });
    const key = newKey();
    await checkTimeout(payment, 503, () => send(key));
  });
}

for (const place of ['inside of', 'in front of']) {
  test(`NestJS: the operator timeout() ${place} the interceptor stops the commits too`, async () => {
    const payment = slowPayment();
    const app = await nestWith(
      class {
        create() {
          return payment.run(made.pool);
        }
      },
    );
    let requests = 0;
    // The time begins when the handler waits.
    const scheduler = {
      now: Date.now,
      schedule: (work) =>
        from(payment.atBank).subscribe(() => setTimeout(() => work.call({ unsubscribe() {} }))),
    };
    const limit = {
      intercept: (context, next) =>
        ++requests === 1 ? next.handle().pipe(timeout({ first: 1, scheduler })) : next.handle(),
    };
    const interceptors = [made.interceptor, limit];
    app.useGlobalInterceptors(...(place === 'inside of' ? interceptors : interceptors.reverse()));
    const request = fetchFrom(await app.listen(0, '127.0.0.1'));
    const key = newKey();
    await checkTimeout(payment, 500, () => request(post(key), '/'));
  });
}

test('keyed(): a 504 that has won a race with the handler stops its commits', async () => {
  const payment = slowPayment();
  let requests = 0;
  const POST = made.keyed(() => {
    const own = payment.run(made.pool).then(() => new Response(null, { status: 201 }));
    return ++requests === 1 ? payment.atBank.then(() => new Response(null, { status: 504 })) : own;
  });
  const key = newKey();
  await checkTimeout(payment, 504, () => POST(new Request('http://shop.test/', post(key))));
});

/** Returns a handler whose first run leaves its payment behind, and ends as timeOut() does. */
function racing(payment, timeOut) {
  let runs = 0;
  return ({ pool }) => {
    const work = payment.run(pool);
    return ++runs === 1 ? payment.atBank.then(timeOut) : work;
  };
}

const failWith = (status) => Promise.reject(Object.assign(new Error('too slow'), { status }));

/**
 * Each serves a racing handler that throws a status, and returns a function that sends a request.
 */
const throwers = {
  async Express(handlerWith) {
    const handler = handlerWith(failWith);
    const respond = (req, res) => handler(made).then(() => res.sendStatus(201));
    return listen(express().set('env', 'test').use(made.idempotent(respond)));
  },
  async Fastify(handlerWith) {
    const handler = handlerWith(failWith);
    const app = (await import('fastify')).default();
    await app.register(made.fastify);
    app.post('/', (request, reply) => handler(made).then(() => void reply.code(201)));
    await app.listen({ host: '127.0.0.1', port: 0 });
    return fetchFrom(app.server);
  },
  async Koa(handlerWith) {
    const handler = handlerWith(failWith);
    const app = Object.assign(new Koa(), { silent: true }).use(made.koa);
    return listen(app.use((ctx) => handler(made).then(() => (ctx.status = 201))));
  },
  Hono: (handlerWith) => inHono(handlerWith, (respond) => [made.hono, respond]),
  'keyed()': (handlerWith) => inHono(handlerWith, (respond) => [made.keyed(respond)]),
  async NestJS(handlerWith) {
    const handler = handlerWith((status) => Promise.reject(new HttpException('too slow', status)));
    class Orders {
      create() {
        return handler(made);
      }
    }
    const app = (await nestWith(Orders)).useGlobalInterceptors(made.interceptor);
    return fetchFrom(await app.listen(0, '127.0.0.1'));
  },
};

function inHono(handlerWith, protect) {
  const handler = handlerWith((status) => Promise.reject(new HTTPException(status)));
  const app = new Hono().post('/', ...protect((c) => handler(made).then(() => c.body(null, 201))));
  return (init, target) => app.request(target, init);
}

for (const [framework, serveRace] of Object.entries(throwers)) {
  // In NestJS, ServiceUnavailableException is the handler's own response.
  for (const status of framework === 'NestJS' ? [408, 504] : [408, 503, 504]) {
    test(`${framework}: a thrown ${status} that has won a race with the handler stops its commits`, async () => {
      const payment = slowPayment();
      const request = await serveRace((raise) => racing(payment, () => raise(status)));
      const key = newKey();
      await checkTimeout(payment, status, () => request(post(key), '/'));
    });
  }
}

for (const entry of servers) {
  test(`${entry}: a 504 that has won a race with the handler stops its commits`, async () => {
    const payment = slowPayment();
    const { send } = await serveIn(
      entry,
      racing(payment, () => ({ status: 504 })),
    );
    const key = newKey();
    await checkTimeout(payment, 504, () => send(key));
  });
}

/** Work that a handler leaves for later. finish() starts it, and resolves with its rows. */
function lateWork() {
  const rows = newRows();
  let write;
  return {
    leave: (pool) => void (write = AsyncResource.bind(() => rows.write(pool, 'log'))),
    finish: () => write().then(() => rows.take()),
  };
}

for (const entry of entries) {
  test(`${entry}: work that a handler leaves for after its own 503 is committed`, async () => {
    const work = lateWork();
    const { send } = await serveIn(entry, async ({ pool }) => {
      await pool.query('SELECT 1');
      work.leave(pool);
      return { status: 503 };
    });
    assert.deepEqual([(await send(newKey())).status, await work.finish()], [503, ['log']]);
  });
}

test('NestJS: work that a handler leaves for after its own exception is committed', async () => {
  const work = lateWork();
  class Orders {
    create() {
      work.leave(made.pool);
      throw new ServiceUnavailableException();
    }
  }
  const app = (await nestWith(Orders)).useGlobalInterceptors(made.interceptor);
  const { status } = await fetchFrom(await app.listen(0, '127.0.0.1'))(post(newKey()), '/');
  assert.deepEqual([status, await work.finish()], [503, ['log']]);
});

/** Serves a handler of Express, and hangs up on its first request at the event. */
async function hangUpOn(handler, event) {
  let socket;
  const app = express().set('env', 'test').use(made.idempotent(handler));
  const server = app.listen(0, '127.0.0.1').on('request', (req) => (socket = req.socket));
  await once(server, 'listening');
  const [request, key] = [fetchFrom(server), newKey()];
  await hangUp(
    event,
    () => socket,
    (signal) => request(post(key, { signal }), '/'),
  );
  return () => request(post(key), '/');
}

const ways = {
  'pipe()': (source, res) => source.pipe(res),
  'pipeline()': pipeline,
  'a later pipeline()': (source, res, gone) => gone.then(() => pipeline(source, res)),
};
for (const [kind, sendStream] of Object.entries(ways)) {
  test(`a response through ${kind} is stored after its client has hung up`, async () => {
    const [begun, gone] = [newEvent(), newEvent()];
    async function* lines() {
      yield 'a';
      await gone.happened;
      yield 'b';
    }
    const handler = async (req, res) => {
      await made.pool.query('SELECT 1');
      begun.happen();
      await sendStream(Readable.from(lines()), res, gone.happened);
    };
    const retry = await hangUpOn(handler, begun.happened);
    gone.happen();
    const response = await retry();
    assert.deepEqual(
      [response.headers.get('idempotent-replay'), await response.text()],
      ['true', 'ab'],
    );
  });
}

test('a handler that was given up long after a hang-up commits nothing', async (t) => {
  hurry(t, 300_000);
  const payment = slowPayment();
  const handler = async (req, res) => {
    await payment.run(made.pool);
    res.status(201).end();
  };
  // The handler's last statement has to look old.
  const { now } = Date;
  payment.atBank.then(() => t.mock.method(Date, 'now', () => now() + 300_000));
  const released = payment.atBank.then(() => once(original, 'release'));
  await hangUpOn(handler, payment.atBank);
  await released;
  await original.query('SELECT 1');
  assert.deepEqual(await payment.finish(), []);
});
