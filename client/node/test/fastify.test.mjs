// What is special to Fastify: its hooks, its kinds of payloads, and what it makes of a
// handler's result.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import diagnostics from 'node:diagnostics_channel';
import { Readable, Stream } from 'node:stream';
import { after, test } from 'node:test';
import Fastify from 'fastify';
import { current, protect } from 'pg-idempotency';
import { newPool, signal } from './own_commits.mjs';
import { effects, insert, newKey, principal } from './support.mjs';

const pool = newPool();
const apps = [];
after(() => Promise.all(apps.map((app) => app.close())));

/**
 * Serves POST / with a handler, which gets a function that writes a row as its third argument.
 * The functions "earlier" and "later" add hooks around the plugin, and "route" has the
 * options of the route.
 */
async function serve(
  handler,
  { earlier = () => {}, later = () => {}, route = {}, ...options } = {},
) {
  const name = randomUUID();
  const write = () => insert(pool, name);
  const logged = [];
  const stream = { write: (line) => logged.push(JSON.parse(line)) };
  const app = Fastify({ logger: { level: 'error', stream }, forceCloseConnections: true });
  apps.push(app);
  const made = protect(pool, {
    atomic: true,
    principal: () => principal,
    onEvent() {},
    ...options,
  });
  earlier(app);
  await app.register(made.fastify);
  later(app, write);
  app.post('/', route, (request, reply) => handler(request, reply, write));
  const address = await app.listen({ host: '127.0.0.1', port: 0 });
  const request = (key) =>
    fetch(address, { method: 'POST', headers: key && { 'Idempotency-Key': key } });
  const send = async (key) => {
    const response = await request(key);
    return `${response.status} ${await response.text()}`;
  };
  const twice = async (key = newKey()) => [await send(key), await send(key)];
  return { app, address, request, send, twice, logged, rows: () => effects(name) };
}

class Declined {}
const refusingDeclined = (app) =>
  app.setErrorHandler((error, request, reply) =>
    reply.code(error instanceof Declined ? 402 : 500).send('no'),
  );

/** A handlerTimeout that the test fires. Its timer is the first one that a request starts. */
function manualTimeout() {
  let callback;
  const capture = () => {
    const original = globalThis.setTimeout;
    globalThis.setTimeout = (...args) => {
      globalThis.setTimeout = original;
      [callback] = args;
      return original(...args).unref();
    };
  };
  const earlier = (app) => app.server.prependListener('request', capture);
  return { fire: () => callback(), options: { earlier, route: { handlerTimeout: 600_000 } } };
}

const WITHOUT_KEY = {
  'with patterns': { atomic: false },
  'with a function for the rules': { atomic: false, routes: async () => ({}) },
  'on an atomic route': { atomic: true },
};
for (const [how, options] of Object.entries(WITHOUT_KEY)) {
  test(`without a key, ${how}: current() works in a hook for the handler's result`, async () => {
    const earlier = (app) =>
      app.addHook('onSend', async (request) => String(current() === request.idempotency));
    for (const handler of [() => 'at once', async () => 'later']) {
      const { send } = await serve(handler, { ...options, earlier });
      assert.equal(await send(), '200 true');
    }
  });

  test(`without a key, ${how}: the error handler gets a thrown value that is no Error`, async () => {
    const throwing = () => Promise.reject(new Declined());
    const { send } = await serve(throwing, { ...options, later: refusingDeclined });
    assert.equal(await send(), '402 no');
  });

  test(`without a key, ${how}: a handler can reply in a callback`, async () => {
    const { send } = await serve((request, reply, write) => {
      write().then(() => reply.send('later'));
    }, options);
    assert.equal(await send(), '200 later');
  });

  test(`without a key, ${how}: a stream that fails at once reaches the error handler`, async () => {
    const failing = async (request, reply, write) => {
      await write();
      return new Readable().destroy(new Declined());
    };
    const { send } = await serve(failing, { ...options, later: refusingDeclined });
    assert.equal(await send(), '402 no');
  });
}

test('without a key, Fastify gets the result of the handler at once', async () => {
  let result;
  const spying = (app) =>
    app.addHook('onRoute', (route) => {
      const { handler } = route;
      route.handler = (request, reply) => (result = handler(request, reply));
    });
  const { send } = await serve(() => 'ordered', { atomic: false, later: spying });
  assert.deepEqual([await send(), result], ['200 ordered', 'ordered']);
});

test('a key for an unknown path is no reason to warn of the order of routes', async (t) => {
  const warn = t.mock.method(process, 'emitWarning', () => {});
  const { app } = await serve(() => 'ordered', { atomic: false });
  const headers = { 'Idempotency-Key': newKey() };
  const { statusCode } = await app.inject({ method: 'POST', url: '/unknown', headers });
  assert.deepEqual([statusCode, warn.mock.callCount()], [404, 0]);
});

for (const [mode, atomic] of [
  ['own commits', false],
  ['one transaction', true],
]) {
  test(`${mode}: the error handler gets the very value that was thrown`, async () => {
    const throwing = () => {
      throw new Declined();
    };
    const { twice } = await serve(throwing, { atomic, later: refusingDeclined });
    assert.deepEqual(await twice(), ['402 no', '402 no']);
  });

  test(`${mode}: tracing learns of the handler's error`, async (t) => {
    const [error, seen] = [new Error('broken'), []];
    const listener = (message) => seen.push(message.error);
    const channel = diagnostics.tracingChannel('fastify.request.handler');
    const listeners = { start() {}, error: listener };
    channel.subscribe(listeners);
    t.after(() => channel.unsubscribe(listeners));
    const { send } = await serve(() => Promise.reject(error), { atomic });
    await send(newKey());
    assert.deepEqual(seen, [error]);
  });

  test(`${mode}: a plugin can await the handler`, async () => {
    const awaiting = (app) =>
      app.addHook('onRoute', (route) => {
        const { handler } = route;
        route.handler = async (request, reply) => await handler(request, reply);
      });
    const ordering = (request, reply, write) => write().then(() => 'ordered');
    const { twice, rows } = await serve(ordering, { atomic, later: awaiting });
    assert.deepEqual([await twice(), await rows()], [['200 ordered', '200 ordered'], 1]);
  });

  test(`${mode}: the first response counts, as it was when the handler sent it`, async () => {
    const seen = [];
    const { request } = await serve(
      async (request, reply) => {
        seen.push(reply.sent, reply.code(201).send('first').sent, reply.raw.headersSent);
        reply.code(202).header('Late', 'yes').send('second');
      },
      { atomic },
    );
    const response = await request(newKey());
    assert.deepEqual(
      [response.status, response.headers.get('late'), await response.text(), seen],
      [201, null, 'first', [false, true, true]],
    );
  });

  test(`${mode}: an error after the response is logged`, async () => {
    const { send, logged } = await serve(
      async (request, reply) => {
        reply.send('ordered');
        throw new Error('too late');
      },
      { atomic },
    );
    const key = newKey();
    assert.deepEqual([await send(key), await send(key)], ['200 ordered', '200 ordered']);
    assert.deepEqual(
      logged.map(({ err }) => err.message),
      ['too late'],
    );
  });

  test(`${mode}: the code after "await reply" finds the rows committed`, async () => {
    const [name, counted] = [randomUUID(), signal()];
    const { send } = await serve(
      async (request, reply) => {
        await insert(pool, name);
        await reply.send('ordered');
        counted.resolve(reply.raw.writableFinished && effects(name));
      },
      { atomic },
    );
    await send(newKey());
    assert.equal(await counted, 1);
  });

  test(`${mode}: an async handler can go on with reply.raw after it has returned`, async () => {
    const { twice, rows } = await serve(
      async (request, { raw }, write) => {
        await write();
        raw.writeHead(201, { 'Content-Type': 'text/csv' });
        setImmediate(() => Readable.from(['a,', 'b']).pipe(raw));
      },
      { atomic },
    );
    assert.deepEqual([await twice(), await rows()], [['201 a,b', '201 a,b'], 1]);
  });

  const PAYLOADS = {
    'an object': [() => ['pin'], 'string'],
    'a text': [() => 'pin', 'string'],
    'an empty text': [() => '', 'string'],
    XML: [(reply) => reply.type('application/xml').send('<pin/>'), 'string'],
    bytes: [() => Buffer.from('pin'), 'Buffer'],
    'a stream': [() => Readable.from(['pin']), 'Readable'],
    nothing: [(reply) => reply.send(), 'undefined'],
  };
  for (const [what, [respond, kind]] of Object.entries(PAYLOADS)) {
    test(`${mode}: later hooks get ${what} as they would without a key`, async () => {
      const kinds = [];
      const later = (app) =>
        app.addHook('onSend', async (request, reply, payload) => {
          kinds.push(typeof payload === 'object' ? payload?.constructor.name : typeof payload);
        });
      const { send, twice } = await serve(
        (request, reply, write) => write().then(() => respond(reply)),
        { atomic, later },
      );
      const plain = await send();
      assert.deepEqual([...(await twice()), kinds], [plain, plain, [kind, kind, kind]]);
    });
  }

  test(`${mode}: a replay gets new headers from earlier onSend hooks, and all others stored`, async () => {
    let count = 0;
    const earlier = (app) =>
      app.addHook('onSend', async (request, reply) => {
        reply.header('Cache-Control', `max-age=${++count}`).removeHeader('Internal');
        reply.header('Vary', `${reply.getHeader('Vary')}, Origin`);
      });
    const preSerialization = async (request, reply, items) => {
      reply.header('Total', items.length);
      return items;
    };
    const { request } = await serve(
      async (request, reply, write) => {
        await write();
        return reply.headers({ Internal: 'yes', Vary: 'Accept' }).send(['order']);
      },
      { atomic, earlier, route: { preSerialization } },
    );
    const key = newKey();
    for (const age of ['max-age=1', 'max-age=2']) {
      const { headers } = await request(key);
      assert.deepEqual(
        ['cache-control', 'internal', 'vary', 'total'].map((name) => headers.get(name)),
        [age, null, 'Accept, Origin', '1'],
      );
    }
  });

  test(`${mode}: handlerTimeout fires the signal of a keyed handler`, async () => {
    const [started, timer] = [signal(), manualTimeout()];
    const { send } = await serve(
      (request, reply) => {
        request.signal.addEventListener('abort', () => reply.code(504).send('gave up'));
        started.resolve();
      },
      { atomic, ...timer.options },
    );
    started.then(timer.fire);
    assert.equal(await send(newKey()), '504 gave up');
  });

  test(`${mode}: a parser can hand the stream of the request on as its body`, async () => {
    const earlier = (app) =>
      app.addContentTypeParser('text/csv', (request, stream, done) => done(null, stream));
    const { address } = await serve(
      ({ body }, reply, write) => write().then(() => reply.type('text/csv').send(body)),
      { atomic, earlier },
    );
    const headers = { 'Idempotency-Key': newKey(), 'Content-Type': 'text/csv' };
    const upload = async () =>
      (await fetch(address, { method: 'POST', headers, body: 'a,b' })).text();
    assert.deepEqual([await upload(), await upload()], ['a,b', 'a,b']);
  });

  test(`${mode}: a result does not overtake the response of handlerTimeout`, async () => {
    const timer = manualTimeout();
    const slow = (app) =>
      app.setErrorHandler(
        (error, request, reply) => void setImmediate(() => reply.code(504).send('too slow')),
      );
    const { send, rows } = await serve(
      async (request, reply, write) => {
        await write();
        timer.fire();
        return 'ordered';
      },
      { atomic, later: slow, ...timer.options },
    );
    assert.deepEqual([await send(newKey()), await rows()], ['504 too slow', atomic ? 0 : 1]);
  });

  test(`${mode}: a later hook can serialize a payload that Fastify cannot`, async () => {
    const later = (app) =>
      app.addHook('onSend', async (request, reply, payload) => payload.join?.(',') ?? payload);
    const { twice, rows } = await serve(
      (request, reply, write) => write().then(() => reply.type('text/csv').send(['a', 'b'])),
      { atomic, later },
    );
    assert.deepEqual([await twice(), await rows()], [['200 a,b', '200 a,b'], 1]);
  });

  test(`${mode}: a stream without a type gets none, and can be chunked`, async () => {
    const { request } = await serve(
      async (request, reply, write) => {
        await write();
        return reply.header('Transfer-Encoding', 'chunked').send(Readable.from(['4821e07']));
      },
      { atomic },
    );
    const key = newKey();
    for (const response of [await request(key), await request(key)]) {
      const type = response.headers.get('content-type');
      assert.deepEqual([type, await response.text()], [null, '4821e07']);
    }
  });

  test(`${mode}: an invalid header fails the request, as it does without a key`, async () => {
    const { send, rows } = await serve(
      (request, reply, write) => write().then(() => reply.redirect('/thanks/\u20ac', 303)),
      { atomic },
    );
    assert.match(await send(newKey()), /^500 .*ERR_INVALID_CHAR/);
    assert.equal(await rows(), atomic ? 0 : 1);
  });

  test(`${mode}: a timeout ends a stream that waits`, async () => {
    const source = new Readable({ read() {} });
    const { send } = await serve(
      (request, reply) => {
        reply.type('application/json').send(source);
        setTimeout(() => reply.code(504).send('too slow'));
      },
      { atomic },
    );
    const closed = new Promise((resolve) => source.on('close', resolve));
    assert.equal(await send(newKey()), '504 too slow');
    await closed;
  });

  test(`${mode}: a retry that waits beyond its handlerTimeout still gets a response`, async () => {
    const [started, timedOut, key] = [signal(), signal(), newKey()];
    const first = await serve(
      async (request, reply, write) => {
        await write().then(started.resolve);
        return timedOut.then(() => 'ordered');
      },
      { atomic },
    );
    const route = { handlerTimeout: 1, onError: async () => timedOut.resolve() };
    const second = await serve(() => 'ordered again', { atomic, route });
    const responses = [first.send(key), started.then(() => second.send(key))];
    assert.deepEqual(await Promise.all(responses), ['200 ordered', '200 ordered']);
  });

  /** A stream that has only pipe() and events. It emits these events once it is piped. */
  function olderStream(...events) {
    const stream = Object.assign(new Stream(), { readable: true });
    stream.pipe = (target) => {
      setImmediate(() => events.forEach((event) => stream.emit(...event)));
      return Stream.prototype.pipe.call(stream, target);
    };
    return stream;
  }

  test(`${mode}: an older stream is stored`, async () => {
    const { twice, rows } = await serve(
      (request, reply, write) => write().then(() => olderStream(['data', 'ordered'], ['end'])),
      { atomic },
    );
    assert.deepEqual([await twice(), await rows()], [['200 ordered', '200 ordered'], 1]);
  });

  test(`${mode}: the error of an older stream reaches the error handler`, async () => {
    const failing = async () => olderStream(['error', new Declined()]);
    const { send } = await serve(failing, { atomic, later: refusingDeclined });
    assert.equal(await send(newKey()), '402 no');
  });
}

test('own commits: a write of the error handler sets the mark', async () => {
  const later = (app, write) =>
    app.setErrorHandler(async (error, request, reply) => {
      await write();
      return reply.code(500).send(current() === request.idempotency ? 'noted' : 'lost');
    });
  const { twice, rows } = await serve(() => Promise.reject(new Declined()), {
    atomic: false,
    later,
  });
  const [first, retry] = await twice();
  assert.deepEqual([first, await rows()], ['500 noted', 1]);
  assert.match(retry, /^409 .*outcome_unknown/);
});
