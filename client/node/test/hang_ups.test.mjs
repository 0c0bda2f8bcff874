// A keyed handler does not learn of a hang-up in any way, and everybody else does.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createReadStream, readFileSync } from 'node:fs';
import http from 'node:http';
import http2 from 'node:http2';
import { connect } from 'node:net';
import { finished } from 'node:stream';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { getRequestListener } from '@hono/node-server';
import express from 'express';
import { Hono } from 'hono';
import Koa from 'koa';
import onFinished from 'on-finished'; // Express and Koa depend on it
import { protect } from 'pg-idempotency';
import { hangUpOf } from './entries.mjs';
import { newPool, signal } from './own_commits.mjs';
import { insert, newKey, principal } from './support.mjs';

const FILE = fileURLToPath(import.meta.url);
const pool = newPool();
const protection = (atomic) => protect(pool, { principal: () => principal, atomic, onEvent() {} });

/** Returns a function that lists the ways in which a handler has learnt of a hang-up. */
function watch(req, res) {
  const signs = [];
  const note = (sign) => () => signs.push(sign);
  for (const event of ['error', 'close']) req.socket.on(event, note(`socket ${event}`));
  req.on('aborted', note('request aborted'));
  res.on('close', note('response close'));
  finished(res, note('finished()'));
  onFinished(res, note('on-finished'));
  return () => {
    const facts = {
      destroyed: req.socket.destroyed || res.destroyed,
      closed: req.socket.closed || res.closed,
      aborted: req.aborted,
      'not writable': !res.socket?.writable,
      'not readable': !req.socket.readable,
      'on-finished says so': onFinished.isFinished(res),
    };
    return [...signs, ...Object.keys(facts).filter((name) => facts[name])];
  };
}

/** Each calls some work with Node's request and response, and then responds with a file. */
const FRAMEWORKS = {
  Express: (made, work) =>
    express().use(made, (req, res) => work(req, res).then(() => res.sendFile(FILE))),
  Koa(made, work) {
    const app = Object.assign(new Koa(), { silent: true }).use(made.koa);
    app.use(async (ctx) => {
      await work(ctx.req, ctx.res);
      ctx.body = createReadStream(FILE);
    });
    return app.callback();
  },
  Hono(made, work) {
    const app = new Hono().use(made.hono).post('/', async (c) => {
      await work(c.env.incoming, c.env.outgoing);
      return c.body(readFileSync(FILE));
    });
    return getRequestListener(app.fetch, { overrideGlobalObjects: false });
  },
};

async function listen(t, server) {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  return server.address().port;
}

const requestText = (key) =>
  `POST / HTTP/1.1\r\nHost: shop.test\r\n${key ? `Idempotency-Key: ${key}\r\n` : ''}` +
  'Content-Length: 0\r\n\r\n';

function sendRaw(port, key) {
  const socket = connect(port, '127.0.0.1');
  socket.write(requestText(key));
  return socket;
}

async function postOnHttp1(port, key) {
  const headers = { 'Idempotency-Key': key };
  const options = { host: '127.0.0.1', port, method: 'POST', headers, agent: false };
  const [response] = await once(http.request(options).end(), 'response');
  return [response.headers['idempotent-replay'], await text(response)];
}

function sendOnHttp2(port, key) {
  const session = http2.connect(`http://127.0.0.1:${port}`);
  const headers = { ':method': 'POST', 'idempotency-key': key };
  return session.request(headers, { endStream: true }).on('close', () => session.close());
}

async function postOnHttp2(port, key) {
  const stream = sendOnHttp2(port, key);
  const [headers] = await once(stream, 'response');
  return [headers['idempotent-replay'], await text(stream)];
}

const HTTP1 = { createServer: http.createServer, send: sendRaw, post: postOnHttp1 };
const HTTP2 = { createServer: http2.createServer, send: sendOnHttp2, post: postOnHttp2 };
const HANG_UPS = {
  'a closed connection': { ...HTTP1, hangUp: (socket) => socket.destroy() },
  'a reset connection': { ...HTTP1, hangUp: (socket) => socket.resetAndDestroy() },
  'a cancelled stream of HTTP/2': {
    ...HTTP2,
    hangUp: (stream) => stream.close(http2.constants.NGHTTP2_CANCEL),
  },
  'a closed session of HTTP/2': { ...HTTP2, hangUp: (stream) => stream.session.destroy() },
};

const hangUpBehind = (req) => (req.stream ? hangUpOf(req.stream, ['close']) : hangUpOf(req.socket));

for (const atomic of [true, false]) {
  for (const [framework, serve] of Object.entries(FRAMEWORKS)) {
    for (const [kind, { createServer, send, post, hangUp }] of Object.entries(HANG_UPS)) {
      if (framework === 'Express' && createServer === http2.createServer) continue; // it has none
      test(`${framework}: ${kind} is hidden until the response (atomic: ${atomic})`, async (t) => {
        const [seen, closed] = [signal(), signal()];
        const work = async (req, res) => {
          const [signs, gone] = [watch(req, res), hangUpBehind(req)];
          res.once('close', closed.resolve);
          hangUp(client);
          await gone;
          await insert(pool, 'hang-up');
          seen.resolve(signs());
        };
        const port = await listen(t, createServer(serve(protection(atomic), work)));
        const key = newKey();
        const client = send(port, key);
        assert.deepEqual(await seen, []);
        await closed;
        assert.deepEqual(await post(port, key), ['true', readFileSync(FILE, 'utf8')]);
      });
    }
  }

  test(`a hang-up during earlier middleware is hidden too (atomic: ${atomic})`, async (t) => {
    const seen = signal();
    const work = async (req, res) => {
      const signs = watch(req, res);
      await insert(pool, 'hang-up');
      seen.resolve(signs());
    };
    const earlier = (req, res, next) => {
      res.once('close', () => next());
      client.resetAndDestroy();
    };
    const app = FRAMEWORKS.Express(protection(atomic), work);
    const port = await listen(t, http.createServer(express().use(earlier, app)));
    const [other, key] = [await listen(t, http.createServer(app)), newKey()];
    const client = sendRaw(port, key);
    assert.deepEqual(await seen, []);
    assert.deepEqual(await postOnHttp1(other, key), ['true', readFileSync(FILE, 'utf8')]);
  });

  test(`a handler that destroys its socket frees its key at once (atomic: ${atomic})`, async (t) => {
    let runs = 0;
    const app = express().use(protection(atomic), (req, res) => {
      if (++runs === 1) req.socket.destroy();
      else res.end('made');
    });
    const [port, key] = [await listen(t, http.createServer(app.set('env', 'test'))), newKey()];
    await assert.rejects(postOnHttp1(port, key));
    assert.deepEqual(await postOnHttp1(port, key), [undefined, 'made']);
  });
}

test('the handler still gets the address of a client that has gone', async (t) => {
  const seen = signal();
  const app = express().use(protection(false), async (req, res) => {
    const gone = hangUpOf(req.socket);
    client.resetAndDestroy();
    await gone;
    seen.resolve(req.ip);
    res.end();
  });
  const client = sendRaw(await listen(t, http.createServer(app)), newKey());
  assert.equal(await seen, '127.0.0.1');
});

test('keyed requests leave nothing on their socket, and the next one sees a hang-up', async (t) => {
  const [states, seen] = [[], signal()];
  const app = express().use((req, res, next) => {
    const { socket } = req;
    const own = ['emit', 'destroy', 'destroyed'].filter((name) => Object.hasOwn(socket, name));
    states.push([own, socket.listenerCount('close'), socket.listenerCount('error')]);
    next();
  });
  app.use(protection(false), (req, res) => {
    if (req.get('Idempotency-Key')) res.end();
    else res.once('close', () => seen.resolve(req.socket.destroyed)).flushHeaders();
  });
  const client = connect(await listen(t, http.createServer(app)), '127.0.0.1');
  for (const key of [newKey(), newKey(), undefined]) {
    client.write(requestText(key));
    await once(client, 'data');
  }
  client.destroy();
  assert.equal(await seen, true);
  assert.deepEqual(states, [states[0], states[0], states[0]]);
});

test('a hang-up stays hidden until the last of two pipelined requests has responded', async (t) => {
  const [secondRuns, firstHasEnded, seen, closed] = [signal(), signal(), signal(), signal()];
  const [made, keys] = [protection(false), [newKey(), newKey()]];
  const app = express().use(async (req, res, next) => {
    await made(req, res, next);
    firstHasEnded.resolve();
  });
  app.use(async (req, res) => {
    if (req.get('Idempotency-Key') === keys[0]) {
      await secondRuns;
      const gone = hangUpOf(req.socket.once('close', closed.resolve));
      client.resetAndDestroy();
      await gone;
    } else {
      secondRuns.resolve();
      await firstHasEnded;
      seen.resolve([req.socket.destroyed, req.aborted]);
    }
    res.end();
  });
  const client = sendRaw(await listen(t, http.createServer(app)), keys[0]);
  client.write(requestText(keys[1]));
  assert.deepEqual(await seen, [false, false]);
  await closed;
});
