// Bodies of which a parser shows the package only a part.
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import express from 'express';
import express4 from 'express-4';
import Koa from 'koa';
import { koaBody } from 'koa-body';
import multer from 'multer';
import { fetchFrom, listen } from './entries.mjs';
import { logged, newPath, pool, post, protection } from './log_support.mjs';
import { insert, newKey, principal } from './support.mjs';

const made = protection({ principal: () => principal });
const write = () => insert(pool, 'upload');
const create = (req, res) => write().then(() => res.status(201).end());
const serve = (...parsers) => listen(express().use(...parsers, made, create));

function upload(content, fileName = 'cover.txt') {
  const form = new FormData();
  form.set('title', 'Überraschung');
  if (content !== undefined) form.set('cover', new Blob([content]), fileName);
  return form;
}

/** A parser that leaves the fields in req.body, and keeps the file in res.locals. */
async function hideFile(req, res, next) {
  const form = await new Response(await buffer(req), { headers: req.headers }).formData();
  req.body = { title: form.get('title') };
  res.locals.cover = form.get('cover');
  next();
}

async function fastifyWith(path, options) {
  const app = (await import('fastify')).default();
  await app.register(import('@fastify/multipart'), options).register(made.fastify);
  app.post(path, (request, reply) => write().then(() => reply.code(201).send()));
  await app.listen({ host: '127.0.0.1', port: 0 });
  return fetchFrom(app.server);
}

function inChunks(form) {
  const { body, headers } = new Response(form);
  return { body, headers: Object.fromEntries(headers), duplex: 'half' };
}

const readElsewhere = (req, res, next) => buffer(req).then(() => next());

/** A server, and a request whose file it hides. */
const HIDDEN = {
  'a file of one byte': [() => serve(hideFile), () => ({ body: upload('a') })],
  'a file in a body without a length': [() => serve(hideFile), () => inChunks(upload('a'))],
  'a file that a hook of @fastify/multipart has read': [
    (path) => fastifyWith(path, { attachFieldsToBody: true, onFile: ({ file }) => buffer(file) }),
    () => ({ body: upload('a'.repeat(1000)) }),
  ],
  'a body behind the empty object of Express 4': [
    () => listen(express4().use(express4.json(), readElsewhere, made, create)),
    () => ({ body: 'a', headers: { 'Content-Type': 'image/png' } }),
  ],
};
for (const [kind, [start, init]] of Object.entries(HIDDEN)) {
  test(`${kind} causes one warning that says what to pass`, async () => {
    const path = newPath();
    const request = await start(path);
    for (let count = 0; count < 2; count++) assert.equal(await post(request, path, init()), '201');
    const warnings = await logged(path);
    assert.equal(warnings.length, 1);
    assert.match(warnings[0], /only a part.*before a streaming parser.*req\.rawBody.*req\.files/);
  });
}

const PARSERS = {
  'multer().single()': () => serve(multer().single('cover')),
  'multer().any()': () => serve(multer().any()),
  'no parser': () => serve(),
  '@fastify/multipart': (path) => fastifyWith(path, { attachFieldsToBody: true }),
  '@fastify/multipart with plain values': (path) =>
    fastifyWith(path, { attachFieldsToBody: 'keyValues' }),
  formidable() {
    const uploadDir = fileURLToPath(new URL('.', import.meta.url));
    const formidable = { allowEmptyFiles: true, minFileSize: 0, uploadDir };
    const app = new Koa().use(koaBody({ multipart: true, formidable })).use(made.koa);
    return listen(app.use((ctx) => write().then(() => (ctx.status = 201))));
  },
};
for (const [parser, start] of Object.entries(PARSERS)) {
  test(`${parser} causes no warning, with a file or without one`, async () => {
    const path = newPath();
    const request = await start(path);
    const forms = [upload(), upload('', ''), upload('a'.repeat(100_000))];
    for (const init of [...forms.map((body) => ({ body })), inChunks(upload('a'))])
      assert.equal(await post(request, path, init), '201');
    assert.deepEqual(await logged(path), []);
  });
}

test('multer causes no warning for a body without a length', async () => {
  const [path, request] = [newPath(), await serve(multer().single('cover'))];
  for (const form of [upload(), upload('a')]) await post(request, path, inChunks(form));
  assert.deepEqual(await logged(path), []);
});

test('an unknown parser causes no warning for a form without a file', async () => {
  const path = newPath();
  assert.equal(await post(await serve(hideFile), path, { body: upload() }), '201');
  assert.deepEqual(await logged(path), []);
});

test('with the files in req.files, as the warning says, another file is refused', async () => {
  const listFile = async (req, res, next) => {
    const { cover } = res.locals;
    const path = fileURLToPath(new URL(newKey(), import.meta.url));
    await writeFile(path, await cover.text());
    req.files = [{ fieldname: 'cover', originalname: cover.name, path }];
    next();
  };
  const [path, key, request] = [newPath(), newKey(), await serve(hideFile, listFile)];
  const statuses = [];
  for (const content of 'aab')
    statuses.push(await post(request, path, { key, body: upload(content) }));
  assert.deepEqual([statuses, await logged(path)], [['201', '201 replay', '422'], []]);
});

test('the refusal of a file in another shape says what to pass', async () => {
  const listFile = (req, res, next) => {
    req.files = { cover: { tmpPath: '/somewhere' } };
    next();
  };
  const app = express().use(hideFile, listFile, made, create);
  app.use((error, req, res, _next) => res.status(error.status).send(error.message));
  const init = { method: 'POST', headers: { 'Idempotency-Key': newKey() }, body: upload('a') };
  const response = await (await listen(app))(init, '/');
  assert.equal(response.status, 415);
  assert.match(await response.text(), /req\.files as \[\{ fieldname, originalname, path \}\]/);
});
