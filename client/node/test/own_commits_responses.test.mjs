// Own commits in each framework: whole responses, streams, timeouts and clients that hang up.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { PassThrough, Readable } from 'node:stream';
import { test } from 'node:test';
import compression from 'compression';
import express from 'express';
import Fastify from 'fastify';
import { current, protect } from 'pg-idempotency';
import { entries, fetchFrom, hangUpOf, serveIn, someEntries } from './entries.mjs';
import { newPool, signal, summaryOf } from './own_commits.mjs';
import { effects, insert, newKey, principal } from './support.mjs';

// A stream whose client has gone gets ten seconds to end.
const { setTimeout: start } = globalThis;
let isHasty = false;
globalThis.setTimeout = (call, time, ...rest) =>
  start(call, isHasty && time === 10_000 ? 20 : time, ...rest);

const pool = newPool();
const OWN = { atomic: false };
const JSON_TYPE = { 'Content-Type': 'application/json' };

for (const entry of entries) {
  test(`${entry}: a retry gets the same bytes, and repeats no write after a failure`, async () => {
    const name = randomUUID();
    let fails = false;
    const hooks = [];
    const { send } = await serveIn(
      entry,
      async ({ pool: own }) => {
        await insert(own, name);
        if (fails) throw new Error('planned');
        current().onCommit(() => hooks.push(name));
        return { headers: JSON_TYPE, body: '{"b":1,"a":2}' };
      },
      OWN,
    );
    const [key, other] = [newKey(), newKey()];
    const [first, retry] = [await send(key), await send(key)];
    assert.deepEqual(
      [summaryOf(first), summaryOf(retry), retry.text],
      ['201', '201 replay', first.text],
    );
    assert.deepEqual([(await send()).status, hooks.length], [201, 2]);
    fails = true;
    const failures = [await send(other), await send(other), await send()].map(summaryOf);
    assert.deepEqual([failures, await effects(name)], [['500', '409 outcome_unknown', '500'], 4]);
  });
}

for (const entry of someEntries('Express').filter((one) => one !== 'keyed()')) {
  test(`${entry}: a handler runs to its end if its client hangs up`, async () => {
    const name = randomUUID();
    const client = new AbortController();
    let socket;
    const hook = (respond, one) => (socket = one);
    const { send } = await serveIn(
      entry,
      async ({ pool: own }) => {
        const gone = hangUpOf(socket);
        client.abort();
        await gone;
        await insert(own, name);
      },
      OWN,
      { hook },
    );
    const key = newKey();
    await assert.rejects(send(key, undefined, { signal: client.signal }));
    assert.deepEqual([summaryOf(await send(key)), await effects(name)], ['201 replay', 1]);
  });

  test(`${entry}: after the response of a timeout, the retry does not repeat a late write`, async () => {
    const name = randomUUID();
    const [goOn, written] = [signal(), signal()];
    let timeOut;
    const { send } = await serveIn(
      entry,
      async ({ pool: own }) => {
        timeOut(503);
        await goOn;
        await insert(own, name).finally(written.resolve);
        await new Promise(() => {});
      },
      OWN,
      { hook: (respond) => (timeOut = respond) },
    );
    const key = newKey();
    assert.equal((await send(key)).text, 'too slow');
    goOn.resolve();
    await written;
    assert.deepEqual([summaryOf(await send(key)), await effects(name)], ['409 outcome_unknown', 1]);
  });

  test(`${entry}: a form with a hidden key, of a guest of a tenant, has one effect`, async () => {
    const name = randomUUID();
    const options = { ...OWN, principal() {}, guest: () => name, tenant: () => 'shop' };
    const redirect = { status: 303, headers: { Location: '/thanks' } };
    const { send } = await serveIn(
      entry,
      ({ pool: own }) => insert(own, name).then(() => redirect),
      options,
    );
    const form = new URLSearchParams({ idempotency_key: newKey() });
    const responses = [await send(undefined, form), await send(undefined, form)];
    assert.deepEqual([responses.map(summaryOf), await effects(name)], [['303', '303 replay'], 1]);
  });
}

const protection = () => protect(pool, { principal: () => principal, onEvent() {}, ...OWN });

async function listen(app) {
  const server = app.set('env', 'test').listen(0, '127.0.0.1');
  await once(server, 'listening');
  return fetchFrom(server);
}

const withKey =
  (request, key = newKey()) =>
  (init) =>
    request({ method: 'POST', headers: { 'Idempotency-Key': key }, ...init }, '/');

const read = async (response) => ({
  status: response.status,
  headers: response.headers,
  text: await response.text(),
});

/** Each serves a handler that writes, and responds with the stream of a function. */
const STREAMS = {
  Express: (made, type, open) =>
    listen(
      express().use(made, async (req, res) => {
        const source = await open();
        source.on('error', (error) => res.destroy(error)).pipe(res.type(type));
      }),
    ),
  async Fastify(made, type, open) {
    const app = Fastify();
    await app.register(made.fastify);
    app.post('/', async (request, reply) => reply.type(type).send(await open()));
    await app.listen({ host: '127.0.0.1', port: 0 });
    return fetchFrom(app.server);
  },
  'keyed()'(made, type, open) {
    const POST = made.keyed(
      async () => new Response(Readable.toWeb(await open()), { headers: { 'Content-Type': type } }),
    );
    return (init) => POST(new Request('http://shop.test/', init));
  },
};

for (const [entry, serve] of Object.entries(STREAMS)) {
  async function streaming(type, source) {
    const made = protection();
    const send = withKey(await serve(made, type, () => insert(pool, 'streams').then(() => source)));
    return { send, retry: () => made.drain().then(send).then(read) };
  }

  /** The client has got the first part of a stream that goes on. */
  async function begun(type) {
    const source = new PassThrough();
    source.write('one ');
    const { send, retry } = await streaming(type, source);
    const reader = (await send()).body.getReader();
    assert.equal(Buffer.from((await reader.read()).value).toString(), 'one ');
    return { source, reader, retry };
  }

  for (const type of ['text/event-stream', 'text/csv']) {
    test(`${entry}: ${type} flows before its end, and is replayed`, async () => {
      const { source, reader, retry } = await begun(type);
      source.end('two');
      assert.equal(Buffer.from((await reader.read()).value).toString(), 'two');
      const replay = await retry();
      assert.deepEqual([summaryOf(replay), replay.text], ['200 replay', 'one two']);
    });
  }

  test(`${entry}: JSON in parts equals its replay`, async () => {
    const { send, retry } = await streaming(
      'application/json',
      Readable.from(['{"b":1,', '"a":2}'].map((part) => Buffer.from(part))),
    );
    assert.equal(await (await send()).text(), (await retry()).text);
  });

  test(`${entry}: a stream that ends after its client has gone is replayed`, async () => {
    const { source, reader, retry } = await begun('text/event-stream');
    await reader.cancel();
    start(() => source.end('two'), 50);
    assert.equal((await retry()).text, 'one two');
  });

  test(`${entry}: a stream that is abandoned is not kept, and does not run again`, async (t) => {
    const { reader, retry } = await begun('text/event-stream');
    isHasty = true;
    t.after(() => (isHasty = false));
    await reader.cancel();
    assert.equal(summaryOf(await retry()), '409 response_not_kept');
  });

  test(`${entry}: a stream that fails is not kept, and its client notices`, async () => {
    const { source, reader, retry } = await begun('text/event-stream');
    source.destroy(new Error('planned'));
    await assert.rejects(reader.read());
    assert.equal(summaryOf(await retry()), '409 response_not_kept');
  });

  if (!someEntries('Express').includes(entry)) continue;
  test(`${entry}: a response that is too long arrives, and retries learn its status`, async () => {
    const megabyte = Buffer.alloc(1024 * 1024);
    const { send, retry } = await streaming(
      'application/zip',
      Readable.from(Array(66).fill(megabyte)),
    );
    let size = 0;
    for await (const chunk of (await send()).body) size += chunk.length;
    const { code, first_status: status } = JSON.parse((await retry()).text);
    assert.deepEqual([size, code, status], [66 * megabyte.length, 'response_not_kept', 200]);
  });
}

test('Express: a handler sees that it has responded, and an error after that changes nothing', async () => {
  for (const wrap of [
    (made, handler) => [made, handler],
    (made, handler) => [made.idempotent(handler)],
  ]) {
    const seen = [];
    const handler = async (req, res) => {
      res.status(201).json({ id: 1 });
      seen.push(res.headersSent, res.writableEnded);
      throw new Error('late');
    };
    const onError = (error, req, res, next) => next(seen.push(error.message) && error);
    const send = withKey(await listen(express().use(...wrap(protection(), handler), onError)));
    const first = await read(await send());
    assert.deepEqual(
      [first.status, JSON.parse(first.text), seen],
      [201, { id: 1 }, [true, true, 'late']],
    );
  }
});

for (const place of ['before', 'after']) {
  test(`Express: compression() works ${place} the middleware`, async () => {
    const both = [compression({ threshold: 0 }), protection()];
    const app = express().use(place === 'before' ? both : both.reverse(), (req, res) =>
      res.json({ id: 1 }),
    );
    const send = withKey(await listen(app));
    const [first, retry] = [await read(await send()), await read(await send())];
    assert.deepEqual(
      [JSON.parse(first.text), summaryOf(retry), retry.text],
      [{ id: 1 }, '200 replay', first.text],
    );
  });
}

test('Express: an exception is a failure, even if its error handler responds with 200', async () => {
  const handler = () => insert(pool, 'hidden').then(() => Promise.reject(new Error('planned')));
  const app = express().use(protection().idempotent(handler), (error, req, res, next) =>
    res.json({}),
  );
  const send = withKey(await listen(app));
  assert.deepEqual([await read(await send()), await read(await send())].map(summaryOf), [
    '200',
    '409 outcome_unknown',
  ]);
});

test('Express: a router that passes a request on leaves its key to the next one', async () => {
  const atomic = protect(pool, { atomic: true, principal: () => principal });
  const app = express().use(
    protection().idempotent(express.Router()),
    atomic.idempotent((req, res) => res.json({})),
  );
  const send = withKey(await listen(app));
  assert.deepEqual([await read(await send()), await read(await send())].map(summaryOf), [
    '200',
    '200 replay',
  ]);
});

test('Express: a wrapper inside of the middleware does nothing', async () => {
  const made = protection();
  const send = withKey(
    await listen(
      express().use(
        made,
        made.idempotent((req, res) => res.json({})),
      ),
    ),
  );
  assert.deepEqual([await read(await send()), await read(await send())].map(summaryOf), [
    '200',
    '200 replay',
  ]);
});

test('steps win over the option, and inside of own commits they fail before any work', async () => {
  const made = protection();
  let steps = 0;
  const handler = made.inSteps(async (req, res) =>
    res.json(await req.idempotency.step('one', () => ++steps)),
  );
  const alone = withKey(await listen(express().use(handler)));
  assert.deepEqual([await read(await alone()), await read(await alone())].map(summaryOf), [
    '200',
    '200 replay',
  ]);
  const inside = await read(await withKey(await listen(express().use(made, handler)))());
  assert.deepEqual([inside.status, steps], [500, 1]);
  assert.match(inside.text, /Give this route the rule atomic: true/);
});
