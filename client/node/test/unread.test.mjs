// Bodies that the handler reads itself, as with uploads in GraphQL.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { promisify } from 'node:util';
import express from 'express';
import multer from 'multer';
import { effects, insert, newKey, serve } from './support.mjs';

const before = [(req, res, next) => next()];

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
    const [first, retry] = [await send(key, upload('a'.repeat(size))), await send(key, upload('a'.repeat(size)))];
    const other = await send(key, upload('b'.repeat(size)));
    assert.deepEqual([first.json, retry.json, retry.headers.get('idempotent-replay')], [{ size }, { size }, 'true']);
    assert.deepEqual([other.status, await effects(name)], [422, 1]);
  });
}

test('the work after a parser inside of idempotent() is in the transaction', async () => {
  const name = randomUUID();
  const handler = (req, res, pool) => express.json()(req, res, () => insert(pool, req.body.name).then(() => res.status(409).json({})));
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

test('an unread body of more than 64 MB gets a 413', async () => {
  const send = await serve((req, res) => res.json({}), { before });
  const { status, json } = await send(newKey(), upload(Buffer.alloc(64 * 1024 * 1024)));
  assert.deepEqual([status, json.code], [413, 'content_too_large']);
});

test('a body that a middleware has read and not kept is refused', async () => {
  const send = await serve((req, res) => res.json({}), { before: [(req, res, next) => buffer(req).then(() => next())] });
  const response = await send(newKey());
  assert.equal(response.status, 415);
  assert.match(response.json.error, /rawBody/);
});
