// Responses that arrive in parts, or that the framework takes apart after us.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { after, test } from 'node:test';
import { promisify } from 'node:util';
import { Res } from '@nestjs/common';
import compression from 'compression';
import express from 'express';
import Fastify from 'fastify';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { fetchFrom, nestWith } from './entries.mjs';
import { inTransaction, newEvent, newRows } from './rows.mjs';
import { newKey, principal } from './support.mjs';

const MB = 1024 * 1024;
const rows = newRows();
const original = new pg.Pool();
after(() => original.end());
const { pool, ...made } = idempotency(original, {
  atomic: true,
  principal: () => principal,
  onEvent() {},
});
const post = (key) => ({ method: 'POST', headers: key ? { 'Idempotency-Key': key } : {} });
const senderTo = (server) => {
  const request = fetchFrom(server);
  return (key) => request(post(key), '/');
};

async function onFastify(handler) {
  const app = Fastify();
  await app.register(made.fastify);
  await app.post('/', handler).listen({ host: '127.0.0.1', port: 0 });
  return senderTo(app.server);
}

/** Each serves a function that gets the ServerResponse of Node. */
const rawServers = {
  async Express(respond, ...middleware) {
    const router = express.Router().post('/', ...middleware, (req, res) => respond(res));
    const server = express().set('env', 'test').use(made.idempotent(router)).listen(0, '127.0.0.1');
    await once(server, 'listening');
    return senderTo(server);
  },
  Fastify: (respond) => onFastify((request, reply) => void respond(reply.hijack().raw)),
  async NestJS(respond) {
    class Orders {
      create(res) {
        return respond(res);
      }
    }
    Res()(Orders.prototype, 'create', 0);
    const app = (await nestWith(Orders)).useGlobalInterceptors(made.interceptor);
    return senderTo(await app.listen(0, '127.0.0.1'));
  },
};

/** Sends a request without a key, one with a key, and its retry. Resolves with their bodies. */
async function bodiesOf(send) {
  const key = newKey();
  const bodies = [];
  for (const one of [undefined, key, key]) bodies.push(await (await send(one)).text());
  return bodies;
}

for (const [name, serve] of Object.entries(rawServers)) {
  test(`${name}: a handler can fill its buffer again after the callback of write()`, async () => {
    const send = await serve(async (res) => {
      await pool.query('SELECT 1');
      const buffer = Buffer.alloc(2);
      for (const letter of 'abc') await promisify(res.write).call(res, buffer.fill(letter));
      res.end();
    });
    assert.deepEqual(await bodiesOf(send), Array(3).fill('aabbcc'));
  });

  test(`${name}: a response that ends after flushHeaders() is stored`, async () => {
    const send = await serve(async (res) => {
      await rows.write(pool, 'order');
      res.flushHeaders();
      await pool.query('SELECT 1');
      res.end('done');
    });
    assert.deepEqual(await bodiesOf(send), Array(3).fill('done'));
    assert.deepEqual(await rows.take(), ['order', 'order']);
  });

  test(`${name}: a stream with a key is not read beyond 64 MB, and its handler commits nothing`, async () => {
    const [responded, ended] = [newEvent(), newEvent()];
    const chunk = Buffer.alloc(MB);
    let count = 0;
    function* chunks() {
      while (++count < 200) yield chunk;
    }
    const send = await serve(async (res) => {
      await rows.write(pool, 'export');
      Readable.from(chunks(), { highWaterMark: 1 }).pipe(res);
      await responded.happened;
      ended.happen(await rows.write(pool, 'log').catch(({ message }) => message));
    });
    const { status } = await send(newKey());
    responded.happen();
    assert.match(String(await ended.happened), /has ended/);
    assert.deepEqual([status, count < 70, await rows.take()], [500, true, []]);
  });

  test(`${name}: a fast stream without a key lets its commit begin, and arrives whole`, async () => {
    const chunk = Buffer.alloc(MB);
    let count = 0;
    let countInNextTurn;
    function* chunks() {
      setImmediate(() => (countInNextTurn = count));
      while (count++ < 20) yield chunk;
    }
    const send = await serve(async (res) => {
      await pool.query('SELECT 1');
      await pipeline(Readable.from(chunks(), { highWaterMark: 1 }), res);
    });
    const { byteLength } = await (await send()).arrayBuffer();
    assert.deepEqual([byteLength, countInNextTurn < 10], [20 * MB, true]);
  });
}

test('compression() on a route compresses a whole stream, with and without a key', async () => {
  const lines = ['a'.repeat(2000), 'b'.repeat(2000)];
  const send = await rawServers.Express(async (res) => {
    await pool.query('SELECT 1');
    res.type('csv').write(lines[0]);
    res.flush();
    // Without a key, the rest follows the commit.
    if (!res.req.headers['idempotency-key'])
      while (!res.headersSent) await original.query('SELECT 1');
    res.end(lines[1]);
  }, compression());
  assert.deepEqual(await bodiesOf(send), Array(3).fill(lines.join('')));
});

test('a stream without a key does not pause while the commit waits for its transaction', async () => {
  const handler = async (req, res) => {
    const source = Readable.from(Array(3).fill(Buffer.alloc(MB)));
    await inTransaction(pool, () => pipeline(source, res.type('csv'), { end: false }));
    res.end();
  };
  const server = express().use(compression(), made.idempotent(handler)).listen(0, '127.0.0.1');
  await once(server, 'listening');
  assert.equal((await (await senderTo(server)()).arrayBuffer()).byteLength, 3 * MB);
});

test('keyed(): a source can fill its buffer again', async () => {
  const POST = made.keyed(async () => {
    const [buffer, letters] = [Buffer.alloc(2), [...'abc']];
    const pull = (stream) =>
      letters.length > 0 ? stream.enqueue(buffer.fill(letters.shift())) : stream.close();
    return new Response(new ReadableStream({ pull }, { highWaterMark: 0 }));
  });
  const response = await POST(new Request('http://shop.test/', post(newKey())));
  assert.equal(await response.text(), 'aabbcc');
});

for (const [status, names] of [
  [201, ['order']],
  [204, ['order']],
  [402, []],
  [503, []],
]) {
  test(`Fastify: a returned Response with the status ${status} decides about the commit`, async () => {
    const body = status === 204 ? '' : 'made';
    const send = await onFastify(async () => {
      await rows.write(pool, 'order');
      const headers = { Location: '/orders/1', 'Set-Cookie': 'a=1' };
      return new Response(body || null, { status, headers });
    });
    const key = newKey();
    for (const one of [undefined, key]) {
      const response = await send(one);
      const headers = ['location', 'set-cookie'].map((name) => response.headers.get(name));
      assert.deepEqual(
        [response.status, ...headers, await response.text(), await rows.take()],
        [status, '/orders/1', 'a=1', body, one ? names : ['order']],
      );
    }
    const retry = await send(key);
    assert.deepEqual(
      [retry.status, retry.headers.get('location'), await retry.text(), await rows.take()],
      [status, '/orders/1', body, []],
    );
  });
}
