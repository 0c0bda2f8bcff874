// Bodies of requests that are compressed, deeply nested or very long, or that have no length.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { request as httpRequest } from 'node:http';
import { connect } from 'node:http2';
import { buffer, text } from 'node:stream/consumers';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { deflateSync, gzipSync } from 'node:zlib';
import express from 'express';
import Fastify from 'fastify';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { fingerprintsOf } from './node_modules/pg-idempotency/src/http/body.js';
import { fetchFrom, listen, nestWith } from './entries.mjs';
import { newKey, principal, sqlRow } from './support.mjs';

const MB = 1024 * 1024;
const original = new pg.Pool();
after(() => original.end());
const { pool, ...made } = idempotency(original, {
  atomic: true,
  principal: () => principal,
  onEvent() {},
});
const sha256 = (bytes) => createHash('sha256').update(bytes).digest('hex');
const outcomeOf = ({ status, headers }) => (headers.has('idempotent-replay') ? 'replay' : status);
const post = (key, body, headers) => ({
  method: 'POST',
  body,
  duplex: 'half',
  headers: { ...(key && { 'Idempotency-Key': key }), ...headers },
});
const webRequest = (init) => new Request('http://shop.test/', init);

/** Each parses JSON, and responds with the hash of any other body that its handler gets. */
const services = {
  async Express() {
    const respond = async (req, res) =>
      res
        .status(201)
        .type('text')
        .send(req.body ? '' : sha256(await buffer(req)));
    return listen(express().use(express.json(), made.idempotent(respond)));
  },
  async Fastify() {
    const app = Fastify();
    app.addContentTypeParser('*', { parseAs: 'buffer' }, async (request, body) => body);
    await app.register(made.fastify);
    app.post('/', async ({ body }, reply) =>
      reply.code(201).send(Buffer.isBuffer(body) ? sha256(body) : ''),
    );
    await app.listen({ host: '127.0.0.1', port: 0 });
    return fetchFrom(app.server);
  },
  async NestJS() {
    let request;
    class Orders {
      async create() {
        await pool.query("INSERT INTO effects VALUES ('body')"); // or its page is not stored
        return request.body ? '' : sha256(await buffer(request));
      }
    }
    const app = (await nestWith(Orders)).useGlobalInterceptors(made.interceptor);
    app.use((req, res, next) => {
      request = req;
      next();
    });
    return fetchFrom(await app.listen(0, '127.0.0.1'));
  },
  async 'keyed()'() {
    const POST = made.keyed(
      async ({ body }) => new Response(sha256(await buffer(body)), { status: 201 }),
    );
    return (init) => POST(webRequest(init));
  },
};

/** Stores a key in an older format, with the fingerprint of these bytes. */
async function storeKeyFor(covered) {
  const key = newKey();
  const fingerprint = createHash('sha256').update('POST\n/\n').update(covered).digest();
  await sqlRow('INSERT INTO principals VALUES ($1) ON CONFLICT DO NOTHING', principal);
  const statement = `SELECT idempotency_begin_request($1, $2, 'POST /', $3), idempotency_end_request($1, $2, 201, '{}')`;
  await sqlRow(statement, principal, key, fingerprint);
  return key;
}

// All of them start before the first test, because the hooks after() do not wait for later ones.
const started = [];
for (const [name, serve] of Object.entries(services)) started.push([name, await serve()]);

for (const [name, request] of started) {
  const send = (key, body, headers) =>
    request(post(key, body, { 'Content-Type': 'application/octet-stream', ...headers }), '/');
  const outcomesOf = async (key, bodies, headers) => {
    const outcomes = [];
    for (const body of bodies) outcomes.push(outcomeOf(await send(key, body, headers)));
    return outcomes;
  };

  test(`${name}: deeply nested JSON works with a key as without one`, async () => {
    const nested = (value) => `${'['.repeat(20_000)}${value}${']'.repeat(20_000)}`;
    const headers = { 'Content-Type': 'application/json' };
    assert.deepEqual(await outcomesOf(undefined, [nested(1)], headers), [201]);
    assert.deepEqual(await outcomesOf(newKey(), [1, 1, 2].map(nested), headers), [
      201,
      'replay',
      422,
    ]);
  });

  for (const [encoding, compress] of [
    ['gzip', gzipSync],
    ['X-Gzip', gzipSync],
    ['deflate', deflateSync],
  ]) {
    const headers = { 'Content-Encoding': encoding };

    test(`${name}: a retry that is compressed again with ${encoding} replays`, async () => {
      const [key, first] = [newKey(), compress('{"sku": "A"}', { level: 0 })];
      assert.equal(await (await send(key, first, headers)).text(), sha256(first));
      const others = [compress('{"sku":"A"}'), compress('{"sku":"B"}')];
      assert.deepEqual(await outcomesOf(key, others, headers), ['replay', 422]);
    });

    test(`${name}: a key of format 3 for ${encoding} replays`, async () => {
      const body = compress('A');
      assert.deepEqual(await outcomesOf(await storeKeyFor(body), [body], headers), ['replay']);
    });
  }
}

test('a body that cannot be decoded, or only to more than 64 MB, counts as it was sent', async () => {
  for (const body of [Buffer.from('plain'), gzipSync(Buffer.alloc(64 * MB + 1), { level: 1 })]) {
    const request = { method: 'POST', originalUrl: '/', body };
    assert.deepEqual(
      (await fingerprintsOf({ ...request, headers: { 'content-encoding': 'gzip' } }, [])).hashes,
      (await fingerprintsOf({ ...request, headers: {} }, [])).hashes,
    );
  }
});

for (const type of ['application/json', 'application/octet-stream']) {
  test(`Fastify: in HTTP/2, a body of ${type} counts without a Content-Length`, async (t) => {
    const app = Fastify({ http2: true });
    app.addContentTypeParser('*', async () => undefined); // the handler reads it
    await app.register(made.fastify);
    app.post('/', async ({ body, raw }) => body ?? text(raw));
    const session = connect(await app.listen({ host: '127.0.0.1', port: 0 }));
    t.after(() => {
      session.close();
      return app.close();
    });
    const send = async (key, body, others) => {
      const headers = {
        ':method': 'POST',
        'idempotency-key': key,
        ...(body && { 'content-type': type }),
      };
      const stream = session.request({ ...headers, ...others }).end(body);
      const [response] = await once(stream, 'response');
      const isEcho = (await text(stream)) === (body ?? '');
      return response['idempotent-replay'] ? 'replay' : isEcho || response[':status'];
    };
    const [key, long] = [newKey(), `["${'a'.repeat(200_000)}"]`];
    assert.deepEqual(
      [
        await send(key, long),
        await send(key, '[9]'),
        await send(key, long, { 'content-length': long.length }),
      ],
      [true, 422, 'replay'],
    );
    const empty = newKey();
    assert.deepEqual([await send(empty), await send(empty)], [true, 'replay']);
    // Format 3 takes each such body for empty, so its key says nothing about the amount.
    assert.equal(await send(await storeKeyFor(''), '[9]'), 422);
  });
}

test('Fastify: in HTTP/2, a handler reads a body of more than 64 MB', async (t) => {
  const app = Fastify({ http2: true });
  app.addContentTypeParser('*', async () => undefined); // the handler reads it
  await app.register(made.fastify);
  app.post('/', async ({ raw }) => sha256(await buffer(raw)));
  const session = connect(await app.listen({ host: '127.0.0.1', port: 0 }));
  t.after(() => {
    session.close();
    return app.close();
  });
  const body = Buffer.alloc(65 * MB, 'abcdefg');
  const headers = { ':method': 'POST', 'idempotency-key': newKey(), 'content-type': 'text/csv' };
  assert.equal(await text(session.request(headers).end(body)), sha256(body));
});

test('Express: a length of more than 2 GB gets its 413 before the body is sent', async () => {
  const server = express().use(made.idempotent(assert.fail)).listen(0, '127.0.0.1');
  await once(server, 'listening');
  fetchFrom(server);
  const { port } = server.address();
  const request = httpRequest({
    host: '127.0.0.1',
    port,
    ...post(newKey(), undefined, { 'Content-Length': 2048 * MB + 1 }),
  });
  request.flushHeaders();
  const [response] = await once(request, 'response');
  assert.equal(JSON.parse(await text(response)).code, 'content_too_large');
  request.destroy();
});

/** A body of these parts. A number stands for that many megabytes. */
function streamOf(...parts) {
  const megabyte = Buffer.alloc(MB, 'a');
  const chunks = parts.flatMap((part) =>
    typeof part === 'number' ? Array(part).fill(megabyte) : [Buffer.from(part)],
  );
  const pull = (stream) => (chunks.length > 0 ? stream.enqueue(chunks.shift()) : stream.close());
  return new ReadableStream({ pull });
}

const UPLOAD = { 'Content-Type': 'multipart/form-data; boundary=x' };
const partOf = (parameters) => `--x\r\nContent-Disposition: form-data; ${parameters}\r\n\r\n`;
const FILE = partOf('name="file"; filename="a.txt"').replace(
  '\r\n\r\n',
  '\r\nContent-Type: text/plain\r\n\r\n',
);
const END = '\r\n--x--\r\n';

const refused = {
  'a length of more than 2 GB': [[], { 'Content-Length': 2048 * MB + 1 }],
  'a URL-encoded form of more than 64 MB': [
    ['a=', 64],
    { 'Content-Type': 'application/x-www-form-urlencoded' },
  ],
  'an upload with more than 64 MB of text': [
    [partOf('name="a"'), 33, '\r\n', partOf('name="b"'), 33, END],
    UPLOAD,
  ],
};
for (const [kind, [parts, headers]] of Object.entries(refused)) {
  test(`keyed(): ${kind} gets a 413 with a key, and runs without one`, async () => {
    const POST = made.keyed(async () => new Response(null, { status: 201 }));
    const send = (key) => POST(webRequest(post(key, streamOf(...parts), headers)));
    const response = await send(newKey());
    assert.deepEqual(
      [response.status, (await response.json()).code, (await send()).status],
      [413, 'content_too_large', 201],
    );
  });
}

test('maxBodyValues has to be a positive integer', () => {
  for (const maxBodyValues of [0, -1, 0.5, NaN, '300000']) {
    const options = { principal: () => principal, maxBodyValues };
    assert.throws(() => idempotency(original, options), /maxBodyValues has to be/);
  }
});

/** Resolves with the statuses of requests that have one key, and these bodies. */
async function statusesOf(bodies, type, options) {
  const { keyed } = idempotency(original, { principal: () => principal, onEvent() {}, ...options });
  const POST = keyed(async () => new Response(null, { status: 201 }));
  const [key, statuses] = [newKey(), []];
  for (const body of bodies)
    statuses.push((await POST(webRequest(post(key, body, { 'Content-Type': type })))).status);
  return statuses;
}

const FORM = 'application/x-www-form-urlencoded';
/** The same JSON twice, and then with other bytes. */
const retriesOf = (values) =>
  ['', '', ' '].map((end) => JSON.stringify(Array(values).fill(0)) + end);

test('JSON above the default of maxBodyValues is hashed as bytes', async () => {
  assert.deepEqual(await statusesOf(retriesOf(100_000), 'application/json'), [201, 201, 201]);
  assert.deepEqual(await statusesOf(retriesOf(100_001), 'application/json'), [201, 201, 422]);
});

test('maxBodyValues can raise that limit', async () => {
  const options = { maxBodyValues: 100_001 };
  assert.deepEqual(
    await statusesOf(retriesOf(100_001), 'application/json', options),
    [201, 201, 201],
  );
});

test('JSON above the limit gets a 413 on a route with ignored fields', async () => {
  const options = { routes: { '/**': { ignoredFields: ['/card'] } } };
  assert.deepEqual(
    await statusesOf(retriesOf(100_001), 'application/json', options),
    [413, 413, 413],
  );
});

test('keyed(): a form above the limit is compared as bytes', async () => {
  const form = 'a=1&'.repeat(10_000);
  assert.deepEqual(await statusesOf([form, form, `${form}&`], FORM), [201, 201, 422]);
});

test('maxBodyValues does not limit what the application has parsed', async () => {
  const { idempotent } = idempotency(original, {
    atomic: true,
    principal: () => principal,
    maxBodyValues: 1,
  });
  const respond = idempotent((req, res) => res.status(201).json(req.body));
  const send = await listen(express().use(express.json(), respond));
  const response = await send(
    post(newKey(), '[1,2,3]', { 'Content-Type': 'application/json' }),
    '/',
  );
  assert.equal(response.status, 201);
});

test('keyed(): a stream without a length gets a 413 when it passes 2 GB', async () => {
  // This chunk only claims its length, so that the test does not have to write it.
  const last = Object.defineProperty(new Uint8Array(1), 'length', { value: 2048 * MB });
  const start = (stream) => [Buffer.alloc(65 * MB), last].forEach((chunk) => stream.enqueue(chunk));
  const response = await made.keyed(assert.fail)(
    webRequest(post(newKey(), new ReadableStream({ start }))),
  );
  assert.equal(response.status, 413);
});

test('keyed(): the handler reads a long upload, and the hidden field is its key', async () => {
  const POST = made.keyed(async (request) => {
    const { size } = (await request.formData()).get('file');
    await pool.query('SELECT 1');
    return Response.json(size);
  });
  const field = `${partOf('name="idempotency_key"')}${newKey()}\r\n`;
  const send = (size) =>
    POST(webRequest(post(undefined, streamOf(field, FILE, size, END), UPLOAD)));
  assert.deepEqual([await (await send(65)).json(), outcomeOf(await send(65))], [65 * MB, 'replay']);
});

for (const size of [2, 65]) {
  test(`keyed(): keys of older formats for ${size} MB replay`, async () => {
    const content = Buffer.alloc(size * MB, 'a');
    const hash = sha256(content);
    const stored = [
      [content, [size], {}],
      [`file 7:file[0] 5:a.txt 64:${hash}\n`, [FILE, size, END], UPLOAD],
      // Format 2.
      [JSON.stringify([['file', 'a.txt', 'text/plain', hash]]), [FILE, size, END], UPLOAD],
    ];
    for (const [covered, parts, headers] of stored) {
      const request = webRequest(post(await storeKeyFor(covered), streamOf(...parts), headers));
      assert.equal(outcomeOf(await made.keyed(assert.fail)(request)), 'replay');
    }
  });
}

for (const kind of ['upload', 'response']) {
  test(`a keyed ${kind} of 400 MB needs less memory than that`, async () => {
    const program = fileURLToPath(new URL('capped.mjs', import.meta.url));
    const { stdout } = await promisify(execFile)(process.execPath, [program, kind, newKey()]);
    assert.equal(stdout, kind === 'upload' ? `201 ${400 * MB}\n` : '500 500 500\n');
  });
}

test('keyed(): the long fields of an upload have the fingerprint of format 2 too', async () => {
  const [form, value] = [new FormData(), 'a😀\x01"'.repeat(400_000)];
  form.append('long', value);
  form.append('empty', '');
  const options = { principal: () => principal, maxBodyValues: 300_000 };
  const POST = idempotency(original, options).keyed(assert.fail);
  const key = await storeKeyFor(JSON.stringify([...form]));
  assert.equal(outcomeOf(await POST(webRequest(post(key, form)))), 'replay');
});

test('keyed(): a form beyond the limits passes if only its text mentions the hidden field', async () => {
  const form = new URLSearchParams({ text: `idempotency_key=1${' '.repeat(3_000_001)}` });
  const POST = made.keyed(async () => new Response('', { status: 201 }));
  assert.equal((await POST(webRequest(post(undefined, form)))).status, 201);
});
