// Tests of keyed(), for handlers that take a Request and return a Response.
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { Hono } from 'hono';
import { validator } from 'hono/validator';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { effects, insert, newKey, principal } from './support.mjs';

const original = new pg.Pool({ max: 3 });
after(() => original.end());
const make = (options) =>
  idempotency(original, { atomic: true, principal: () => principal, onEvent() {}, ...options });
const { pool, keyed, inSteps } = make();

const request = (key, { body = {}, path = 'orders', ...init } = {}) =>
  new Request(`http://shop.test/${path}`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', ...(key && { 'Idempotency-Key': key }) },
    body: JSON.stringify(body),
    ...init,
  });
const isReplay = (response) => response.headers.get('idempotent-replay') === 'true';

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc');
const form = { 'Content-Type': 'application/x-www-form-urlencoded' };
for (const [kind, makeRequest] of Object.entries({
  'with a key': () => request(newKey(), { body: 'A' }),
  'of a form without a key': () => request(undefined, { body: 'A', headers: form }),
})) {
  test(`a handler can read the body ${kind} after a garbage collection`, async () => {
    const POST = keyed(async (received) => {
      // Finalizers run in a later turn, and can free more.
      for (let round = 0; round < 3; round++) await nextTurn(collectGarbage());
      return new Response(await received.text());
    });
    assert.equal(await (await POST(makeRequest())).text(), '"A"');
  });
}

test('each cookie reaches the first client', async () => {
  for (const [key, status] of [
    [newKey(), 201],
    [newKey(), 503],
    [undefined, 201],
    [undefined, 403],
  ]) {
    const response = await keyed(
      async () =>
        new Response('', {
          status,
          headers: [
            ['Set-Cookie', 'a=1'],
            ['Set-Cookie', 'b=2'],
          ],
        }),
    )(request(key));
    assert.deepEqual([response.status, response.headers.get('set-cookie')], [status, 'a=1, b=2']);
  }
});

test('a handler gets its own arguments and this, and principal() gets the Request', async () => {
  const asked = [];
  const POST = make({ principal: (...given) => asked.push(...given) && principal }).keyed(
    async function handler() {
      return Response.json(this.name);
    },
  );
  const event = { request: request(newKey()), name: 'unchanged' };
  let received;
  const same = keyed(async (...args) => {
    received = args;
    return new Response();
  });
  await same(event, 7);
  assert.ok(received[0] === event && received[1] === 7 && event.request.idempotency.key('charge'));
  const other = { request: request(newKey()) };
  assert.equal(await (await POST.call({ name: 'this' }, other)).json(), 'this');
  assert.ok(asked.length === 2 && asked[0] === other.request && asked[1] === other);
});

test('an error of a handler rolls back, and reaches the framework', async () => {
  const errors = [
    Object.assign(new Error('refused'), { status: 404 }),
    new Response('refused', { status: 404 }),
  ];
  for (const error of errors) {
    const name = newKey();
    const POST = keyed(async () => {
      await insert(pool, name);
      throw error;
    });
    await assert.rejects(POST(request(newKey())), (thrown) => thrown === error);
    assert.equal(await effects(name), 0);
  }
});

test('a redirect that is thrown keeps the work of its handler', async () => {
  const redirects = {
    Remix: new Response(null, { status: 302, headers: { Location: '/thanks' } }),
    SvelteKit: { status: 303, location: '/thanks' },
    'Next.js': Object.assign(new Error('NEXT_REDIRECT'), {
      digest: 'NEXT_REDIRECT;replace;/thanks;303;',
    }),
  };
  for (const [framework, redirect] of Object.entries(redirects)) {
    const [key, name] = [newKey(), newKey()];
    const POST = keyed(async () => {
      await insert(pool, name);
      throw redirect;
    });
    const responses = [await POST(request(key)), await POST(request(key))];
    assert.deepEqual(
      [framework, await effects(name), ...responses.map((one) => one.headers.get('location'))],
      [framework, 1, '/thanks', '/thanks'],
    );
    await assert.rejects(POST(request()), (thrown) => thrown === redirect);
  }
});

test('a stream is sent as it comes without a key, and is a clear error with one', async (t) => {
  const { setTimeout: start } = globalThis;
  t.mock.method(globalThis, 'setTimeout', (call, time, ...rest) =>
    start(call, time === 10_000 ? 50 : time, ...rest),
  ); // the limit for a stream
  const streams = {
    events: (data) => new Response(data, { headers: { 'Content-Type': 'text/event-stream' } }),
    text: (data) => new Response(data),
  };
  for (const [path, respond] of Object.entries(streams)) {
    let wasCancelled;
    const name = newKey();
    const POST = keyed(async () => {
      await insert(pool, name);
      return respond(
        new ReadableStream({
          start: (stream) => stream.enqueue(new TextEncoder().encode('data: 1\n\n')),
          cancel: () => {
            wasCancelled = true;
          },
        }),
      );
    });
    await assert.rejects(POST(request(newKey(), { path })), ({ message }) =>
      message.includes(`POST /${path} responds with a stream`),
    );
    assert.deepEqual([await effects(name), wasCancelled], [0, true]);
    const reader = (await POST(request(undefined, { path }))).body.getReader();
    assert.deepEqual(
      [new TextDecoder().decode((await reader.read()).value), await effects(name)],
      ['data: 1\n\n', 1],
    );
    await reader.cancel();
  }
});

test('a required key that is missing gets a 400', async () => {
  assert.equal(
    (await make({ keyRequired: true }).keyed(async () => new Response())(request())).status,
    400,
  );
});

test('a handler that reads, or returns something else, or gets no Request', async () => {
  assert.equal(await keyed(() => 'anything')(new Request('http://shop.test/')), 'anything');
  await assert.rejects(
    keyed(async () => ({ id: 1 }))(request(newKey())),
    /POST \/orders returned no Response\. For form actions/,
  );
  await assert.rejects(keyed(async () => {})({ url: '/' }), /In Express, use idempotent\(\)/);
});

test('a body that was read before is an error, but Hono can read it again', async () => {
  const read = request(newKey());
  await read.text();
  await assert.rejects(keyed(async () => new Response())(read), /was read before keyed\(\)/);
  const app = new Hono();
  app.post(
    '/orders',
    validator('json', (value) => value),
    keyed(async (c) => {
      const { name } = await c.req.json();
      await insert(pool, name);
      return c.json({ name, valid: c.req.valid('json') }, 201);
    }),
  );
  const key = newKey();
  const [first, retry] = [
    await app.fetch(request(key, { body: { name: key } })),
    await app.fetch(request(key, { body: { name: key } })),
  ];
  assert.deepEqual(
    [first.status, isReplay(retry), await first.text(), await effects(key)],
    [201, true, await retry.text(), 1],
  );
});

test('a handler runs in steps, also inside of keyed()', async () => {
  for (const wrap of [inSteps, (handler) => keyed(inSteps(handler))]) {
    const name = newKey();
    let isDown = true;
    const POST = wrap(async (received) => {
      const { step } = received.idempotency;
      await step('reserve', () => insert(pool, name));
      if (isDown) throw new Error('the bank is down');
      return Response.json(await received.json());
    });
    const key = newKey();
    await assert.rejects(POST(request(key, { body: { name } })), /the bank is down/);
    isDown = false;
    assert.deepEqual(await (await POST(request(key, { body: { name } }))).json(), { name });
    assert.equal(await effects(name), 1);
    assert.equal((await POST(request(key, { body: {} }))).status, 422);
  }
  assert.equal((await inSteps(async () => new Response())(request())).status, 400);
});

test('a client that has gone does not stop its request, and the signal fires afterwards', async () => {
  const leaving = new AbortController();
  const key = newKey();
  const sent = request(key, { signal: leaving.signal });
  const response = await keyed(async ({ signal }) => {
    leaving.abort();
    await insert(pool, key);
    signal.throwIfAborted();
    return new Response('done');
  })(sent);
  assert.ok(sent.signal.aborted);
  assert.deepEqual([await response.text(), await effects(key)], ['done', 1]);
});

const endlessEvents = () =>
  new Response(new ReadableStream(), { headers: { 'Content-Type': 'text/event-stream' } });

test('the signal fires when one transaction refuses an endless stream', async () => {
  const sent = request(newKey());
  await assert.rejects(keyed(endlessEvents)(sent), /responds with a stream/);
  assert.ok(sent.signal.aborted);
});
