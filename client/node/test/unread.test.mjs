// Bodies that the handler reads itself, as with uploads in GraphQL.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readdirSync, readlinkSync } from 'node:fs';
import { PassThrough } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import express from 'express';
import multer from 'multer';
import { protect } from 'pg-idempotency';
import { hangUpOf, listen } from './entries.mjs';
import { newPool } from './own_commits.mjs';
import { effects, insert, newKey, principal, serve } from './support.mjs';

const before = [(req, res, next) => next()];

/** Serves a handler with no parser in front of it. Resolves with a function like fetch(). */
async function serveUnparsed(handler, options) {
  const protection = protect(newPool(), {
    atomic: true,
    principal: () => principal,
    onEvent() {},
    ...options,
  });
  return listen(express().use(protection, handler));
}

function upload(content) {
  const form = new FormData();
  form.set('file', new Blob([content]), 'notes.txt');
  return form;
}

for (const size of [1, 1_000_000]) {
  test(`a handler reads an upload of ${size} bytes, and a retry gets its response`, async () => {
    const name = randomUUID();
    const handler = async (req, res, pool) => {
      await promisify(multer().single('file'))(req, res);
      await insert(pool, name);
      res.status(201).json({ size: req.file.size });
    };
    const send = await serve(handler, { before });
    const key = newKey();
    const [first, retry] = [
      await send(key, upload('a'.repeat(size))),
      await send(key, upload('a'.repeat(size))),
    ];
    const other = await send(key, upload('b'.repeat(size)));
    assert.deepEqual(
      [first.json, retry.json, retry.headers.get('idempotent-replay')],
      [{ size }, { size }, 'true'],
    );
    assert.deepEqual([other.status, await effects(name)], [422, 1]);
  });
}

test('the work after a parser inside of idempotent() is in the transaction', async () => {
  const name = randomUUID();
  const handler = (req, res, pool) =>
    express.json()(req, res, () =>
      insert(pool, req.body.name).then(() => res.status(409).json({})),
    );
  const send = await serve(handler, { before });
  assert.deepEqual([(await send(newKey(), { name })).status, await effects(name)], [409, 0]);
});

test('a handler that has read the body does not run again', async () => {
  let runs = 0;
  const handler = async (req, res, pool) => {
    runs++;
    await buffer(req);
    await pool.query('DO $$ BEGIN RAISE serialization_failure; END $$');
  };
  const send = await serve(handler, { before });
  assert.deepEqual([(await send(newKey())).status, runs], [503, 1]);
});

/** The temporary files of the package that this process has open. */
const openFiles = () =>
  readdirSync('/proc/self/fd').filter((name) => {
    try {
      return readlinkSync(`/proc/self/fd/${name}`).includes('/pg-idempotency-');
    } catch {
      return false; // it has been closed meanwhile
    }
  });

test('an upload of more than 64 MB waits in a temporary file, with or without a length', async () => {
  const content = Buffer.alloc(65 * 1024 * 1024, 'abcdefg');
  const handler = async (req, res) => {
    await promisify(multer().single('file'))(req, res);
    res.status(201).json(req.file.buffer.equals(content));
  };
  const request = await serveUnparsed(handler, { atomic: false });
  const form = new Response(upload(content));
  const bytes = Buffer.from(await form.arrayBuffer());
  const headers = { 'Content-Type': form.headers.get('content-type'), 'Idempotency-Key': newKey() };
  const send = async (body) => {
    const response = await request({ method: 'POST', headers, body, duplex: 'half' }, '/');
    return [response.status, response.headers.has('idempotent-replay'), await response.json()];
  };
  assert.deepEqual(await send(bytes), [201, false, true]);
  assert.deepEqual(await send(new Response(bytes).body), [201, true, true]);
  while (openFiles().length > 0) await sleep(10);
});

for (const atomic of [true, false]) {
  test(`with atomic: ${atomic}, a parser still gets the body after a hang-up`, async () => {
    const leaving = new AbortController();
    const handler = async (req, res) => {
      const gone = hangUpOf(req.socket);
      leaving.abort();
      await gone;
      express.json()(req, res, () => res.status(req.body?.sku ? 201 : 400).json({}));
    };
    const request = await serveUnparsed(handler, { atomic });
    const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': newKey() };
    const init = { method: 'POST', headers, body: '{"sku": "A"}' };
    await assert.rejects(request({ ...init, signal: leaving.signal }, '/'));
    const { status, headers: got } = await request(init, '/');
    assert.deepEqual([status, got.has('idempotent-replay')], [201, true]);
  });
}

test('a body that a middleware has read and not kept is refused', async () => {
  const send = await serve((req, res) => res.json({}), {
    before: [(req, res, next) => buffer(req).then(() => next())],
  });
  const response = await send(newKey());
  assert.equal(response.status, 415);
  assert.match(response.json.error, /rawBody/);
});

test('with the bytes in req.rawBody, as the error says, another body is refused', async () => {
  const keepBytes = async (req, res, next) => {
    req.rawBody = await buffer(req);
    next();
  };
  const protection = protect(newPool(), { atomic: true, principal: () => principal, onEvent() {} });
  const request = await listen(express().use(keepBytes, protection, (req, res) => res.json({})));
  const headers = { 'Idempotency-Key': newKey() };
  const send = (body) => request({ method: 'POST', headers, body }, '/');

  assert.equal((await send('a')).status, 200);
  assert.equal((await send('a')).headers.get('idempotent-replay'), 'true');
  assert.equal((await send('b')).status, 422);
});

/** Like skipper and graphql-upload, it calls next() while the body is still arriving. */
function streamingParser(req, res, next) {
  req.upload = req.pipe(new PassThrough());
  req.once('data', () => next());
}

test('an upload behind a streaming parser works after following the error', async () => {
  const name = randomUUID();
  const pool = newPool();
  const protection = protect(pool, { principal: () => principal, onEvent() {}, atomic: false });
  const save = async (req, res) => {
    const isComplete = (await buffer(req.upload)).length === Number(req.get('Content-Length'));
    await insert(pool, name);
    res.status(201).json({ isComplete });
  };
  const request = await listen(
    express()
      .post('/behind', streamingParser, protection, save)
      .post('/before', protection, streamingParser, save)
      .use((error, req, res, next) => {
        req.unpipe().resume();
        res.status(error.status).send(error.message);
      }),
  );
  const headers = { 'Idempotency-Key': newKey() };
  const send = (path, letter) =>
    request({ method: 'POST', headers, body: upload(letter.repeat(1_000_000)) }, path);

  const refusal = await send('/behind', 'a');
  assert.equal(refusal.status, 415);
  assert.match(await refusal.text(), /Run this package before a streaming parser/);

  assert.deepEqual(await (await send('/before', 'a')).json(), { isComplete: true });
  assert.equal((await send('/before', 'a')).headers.get('idempotent-replay'), 'true');
  assert.equal((await send('/before', 'b')).status, 422);
  assert.equal(await effects(name), 1);
});
