// The fingerprint: the published vectors, the C++ tool on random requests, and the parsers.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { request } from 'node:http';
import { parse } from 'node:querystring';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import multipart from '@fastify/multipart';
import express from 'express';
import * as fc from 'fast-check';
import Fastify from 'fastify';
import multer from 'multer';
import { fingerprintsOf } from './node_modules/pg-idempotency/src/http/body.js';
import { coveredBody, coveredForm, fingerprintOf } from 'pg-idempotency/fingerprint';
import { jsonOf } from './node_modules/pg-idempotency/src/http/parsed.js';
import { uploadBoundaryOf } from './node_modules/pg-idempotency/src/fingerprint/parts.js';
import { splitAtBoundary } from './node_modules/pg-idempotency/src/fingerprint/split.js';
import { coveredStream, readUploadStream } from './node_modules/pg-idempotency/src/http/upload.js';

const vectorsIn = async (name) => JSON.parse(await readFile(`tests/vectors/${name}.json`, 'utf8'));
const documents = await vectorsIn('fingerprint');
const requests = await vectorsIn('requests');
const bytes = (digits) => Buffer.from(digits, 'hex');

test('each vector of JSON has its fingerprint', () => {
  for (const { name, method, path, body, sha256 } of documents) {
    const covered = coveredBody({ body: bytes(body) });
    assert.equal(fingerprintOf({ method, target: path, covered }), sha256, name);
  }
});

test('JSON with several million digits in a row has a fingerprint', () => {
  const digits = '1'.repeat(8_000_000);
  const of = (json) =>
    fingerprintOf({
      method: 'POST',
      target: '/',
      covered: coveredBody({ body: Buffer.from(json) }),
    });
  for (const form of ['[0.DIGITS]', '[DIGITS]', '["a DIGITS"]']) {
    const [one, other] = ['1', '2'].map((last) => of(form.replace('DIGITS', digits + last)));
    assert.match(one, /^[0-9a-f]{64}$/, form);
    assert.notEqual(one, other, form);
  }
});

test('a form has the hashes of older formats only on demand', async () => {
  const headers = { 'content-type': 'application/x-www-form-urlencoded' };
  const form = { method: 'POST', originalUrl: '/', headers, body: Buffer.from('b=1&a=2') };
  const { hashes, olderHashes } = await fingerprintsOf(form, []);
  const ofBytes = fingerprintOf({ method: 'POST', target: '/', covered: form.body });
  assert.deepEqual([hashes.length, hashes.includes(ofBytes)], [1, false]);
  assert.deepEqual(await olderHashes(), [ofBytes]);
});

async function assertFingerprintOfText(value) {
  const sent = { method: 'POST', originalUrl: '/', headers: { 'content-length': '1' } };
  const of = async (body) =>
    (await fingerprintsOf({ ...sent, readableEnded: true, body }, [])).hashes;
  const body = { z: value, a: 1 };
  assert.deepEqual(await of(body), await of(Buffer.from(jsonOf(body))));
}

test('a parsed body has the fingerprint of its JSON text', () =>
  fc.assert(fc.property(fc.jsonValue(), assertFingerprintOfText)));

test('a parsed body with unusual values has the fingerprint of its JSON text', async () => {
  const nested = (depth) => JSON.parse('['.repeat(depth) + ']'.repeat(depth));
  const ofParser = [-0, Infinity, '\ud800', JSON.parse('{"__proto__":1,"toJSON":2}')];
  const ofMiddleware = [undefined, Array(2), new Date(0), Object(1), () => {}, Symbol('a')];
  const withOwnText = Object.assign([1], { toJSON: () => 2 });
  for (const value of [...ofParser, ...ofMiddleware, withOwnText])
    await assertFingerprintOfText(value);
  for (const depth of [999, 1000, 20_000]) await assertFingerprintOfText(nested(depth));
});

test('each vector of a request has its covered body and its fingerprint', () => {
  for (const vector of requests) {
    const covered = coveredBody({
      body: bytes(vector.body),
      contentType: vector.content_type,
      ignoredFields: vector.ignore,
    });
    assert.deepEqual(
      [covered.toString('hex'), fingerprintOf({ ...vector, covered })],
      [vector.covered, vector.sha256],
      vector.name,
    );
  }
});

test('a wrong pointer is an error', () => {
  for (const pointer of ['', 'a', '/a/*', '/a~2']) {
    assert.throws(
      () => coveredBody({ body: bytes(''), ignoredFields: [pointer] }),
      /does not point to a field/,
    );
  }
});

const pieces = (...words) =>
  fc.array(fc.constantFrom(...words), { maxLength: 5 }).map((some) => some.join(''));
const names = pieces('a', 'b', '[]', '[0]', '[a]', '%22', '%', '+', 'é', '_csrf', '\\"', '/');
const jsonTexts = fc.oneof(
  fc.json({ stringUnit: 'binary', maxDepth: 3 }),
  fc
    .array(
      fc.tuple(
        fc.constantFrom('a', 'b', '\\u0061', '__proto__', '\\ud83d', '😀', '\uffff'),
        fc.constantFrom('1.0', '-0', '1e999', '1e21', '[{"a":1}]', '{"a":":","b":2}'),
      ),
      { maxLength: 3 },
    )
    .map((members) => `{${members.map(([name, value]) => `"${name}": ${value}`)}}`),
);
const forms = fc
  .array(fc.tuple(names, names), { maxLength: 5 })
  .map((pairs) => pairs.map((pair) => pair.join('=')).join('&'));
const fileNames = fc.oneof(
  fc.constant(''),
  names.map((name) => `; filename="${name}"`),
  names.map((name) => `; filename*=UTF-8''${name}`),
);
const uploads = fc.array(fc.tuple(names, fileNames, names), { maxLength: 4 }).map((parts) => {
  const written = parts.map(
    ([name, file, content]) =>
      `--x\r\nContent-Disposition: form-data; name="${name}"${file}\r\n\r\n${content}\r\n`,
  );
  return `${written.join('')}--x--\r\n`;
});
const randomRequests = fc.record({
  content: fc.oneof(
    fc.tuple(fc.constant('application/json'), jsonTexts),
    fc.tuple(fc.constant('application/x-www-form-urlencoded'), forms),
    fc.tuple(
      fc.constantFrom(
        'multipart/form-data; boundary=x',
        'Multipart/Form-Data;boundary="x"',
        'multipart/mixed; boundary=x',
      ),
      uploads,
    ),
  ),
  damage: fc.option(fc.tuple(fc.nat(), fc.nat(255)), { freq: 2 }),
  target: fc.constantFrom('/a', '/a?', '/a%2F?b=%20&a', '/a??'),
  ignoredFields: fc.subarray(['/a', '/b/a', '/*/0/a']),
});

test('a long boundary splits a text as a short one would', () => {
  const letters = fc.string({ unit: fc.constantFrom('a', 'b'), minLength: 1, maxLength: 4 });
  const property = fc.property(letters, letters, fc.array(fc.nat(2)), (unit, end, choices) => {
    const delimiter = unit.repeat(251) + end;
    const text = choices.map((choice) => [delimiter, unit.repeat(100), end][choice]).join('');
    assert.deepEqual(splitAtBoundary(text, delimiter), text.split(delimiter));
  });
  fc.assert(property, { seed: 1 });
});

// A search that starts over after each mismatch takes minutes here.
test('a long boundary is found in linear time', async () => {
  const body = Buffer.alloc(1_000_000, '-');
  const contentType = `multipart/form-data; boundary=x${'-'.repeat(16_000)}`;
  const began = process.cpuUsage();
  assert.ok(body.equals(coveredBody({ body, contentType })));
  assert.ok(body.equals(await buffer(coveredStream([body], contentType))));
  assert.ok(process.cpuUsage(began).user < 5e6);
});

test('random requests have the fingerprint that the C++ tool prints', async () => {
  const usual = process.env.COMBINATIONS === 'all' ? 200 : 50; // each one starts a process
  const { RANDOM_REQUESTS = usual, RANDOM_SEED = 1, FINGERPRINT_TOOL } = process.env;
  const property = fc.property(
    randomRequests,
    ({ content: [contentType, text], damage, target, ignoredFields }) => {
      const body = Buffer.from(text);
      if (damage && body.length > 0) body[damage[0] % body.length] = damage[1];
      const options = [
        '--content-type',
        contentType,
        ...ignoredFields.map((pointer) => `--ignore=${pointer}`),
      ];
      const expected = execFileSync(FINGERPRINT_TOOL, ['POST', target, ...options], {
        input: body,
        encoding: 'utf8',
      });
      const covered = coveredBody({ body, contentType, ignoredFields });
      assert.equal(fingerprintOf({ method: 'POST', target, covered }), expected.trim());
    },
  );
  await fc.assert(property, { numRuns: Number(RANDOM_REQUESTS), seed: Number(RANDOM_SEED) });
});

/** The covered body of a multipart request that arrives in chunks of this size. */
async function coveredInChunks(body, contentType, size) {
  const chunks = [];
  for (let start = 0; start < body.length; start += size)
    chunks.push(body.subarray(start, start + size));
  const boundary = uploadBoundaryOf(contentType);
  const upload = boundary && (await readUploadStream(chunks, boundary));
  return upload ? coveredForm(upload.form, []) : buffer(coveredStream(chunks, contentType));
}

test('a multipart stream has the covered body of its bytes, wherever its chunks end', async () => {
  const all = requests.map((one) => [one.content_type, bytes(one.body)]);
  for (const { content, damage } of await fc.sample(randomRequests, { numRuns: 600, seed: 1 })) {
    const body = Buffer.from(content[1]);
    if (damage && body.length > 0) body[damage[0] % body.length] = damage[1];
    all.push([content[0], body]);
  }
  for (const [contentType, body] of all.filter(([type]) => /^multipart/i.test(type))) {
    for (const size of [1, 7, 1000]) {
      const covered = await coveredInChunks(body, contentType, size);
      assert.equal(
        covered.toString('latin1'),
        coveredBody({ body, contentType }).toString('latin1'),
      );
    }
  }
});

test('JSON that is too deep for JSON.stringify() is written as that would write it', async () => {
  const inner = await fc.sample(fc.jsonValue(), { numRuns: 200, seed: 1 });
  const text = `${'[{"a":'.repeat(20_000)}${JSON.stringify(inner)}${'},1]'.repeat(20_000)}`;
  assert.ok(jsonOf(JSON.parse(text)) === text);
});

/** Each resolves with a server that responds with the fingerprint of what its parsers have left. */
const servers = {
  async Express(respond, extended = true) {
    const parsers = [
      express.json({ strict: false }),
      express.urlencoded({ extended }),
      multer().any(),
      express.raw({ type: '*/*' }),
    ];
    const server = express()
      .use(...parsers, async (req, res) => res.send(await respond(req)))
      .listen(0, '127.0.0.1');
    await once(server, 'listening');
    return server;
  },
  'Express without nested forms': (respond) => servers.Express(respond, false),
  async Fastify(respond) {
    const app = Fastify();
    app.addContentTypeParser(
      'application/x-www-form-urlencoded',
      { parseAs: 'string' },
      async (req, text) => parse(text),
    );
    app.addContentTypeParser('*', { parseAs: 'buffer' }, async (req, body) => body);
    await app.register(multipart, { attachFieldsToBody: true });
    await app.all('/*', respond).listen({ host: '127.0.0.1', port: 0 });
    return app.server;
  },
};

for (const [name, serve] of Object.entries(servers)) {
  test(`${name}: a parsed body has the fingerprint of its bytes`, async (t) => {
    let vector;
    const server = await serve(async (req) => (await fingerprintsOf(req, vector.ignore)).hashes[0]);
    t.after(() => server.close());
    const wrong = [];
    for (vector of requests.filter((one) => !one.needs_bytes)) {
      const { method, target: path, content_type: type } = vector;
      const body = bytes(vector.body);
      const headers = {
        'Content-Length': body.length,
        ...(type && body.length > 0 && { 'Content-Type': type }),
      };
      const [response] = await once(
        request({
          ...server.address(),
          host: '127.0.0.1',
          agent: false,
          method,
          path,
          headers,
        }).end(body),
        'response',
      );
      if (String(Buffer.concat(await response.toArray())) !== vector.sha256)
        wrong.push(vector.name);
    }
    assert.deepEqual(wrong, []);
  });
}
