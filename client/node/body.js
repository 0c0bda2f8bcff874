// @ts-check
'use strict';
// The path and the body of a request for the fingerprint. The body is as it was sent, or made again from the values of a parser.
const { createHash } = require('node:crypto');
const { createReadStream } = require('node:fs');

/**
 * @param {string} message
 * @returns {Error} that Express and Fastify turn into a 415
 */
const refusal = (message) => Object.assign(new Error(`pg-idempotency: ${message}`), { status: 415, statusCode: 415 });

/** @param {string} url a path, and perhaps a query */
const pathOf = (url) => (url.includes('?') ? url.slice(0, url.indexOf('?')) : url);

async function hashOf(file) {
  const hash = createHash('sha256');
  if (file.buffer) return hash.update(file.buffer).digest('hex');
  if (file.toBuffer) return hash.update(await file.toBuffer()).digest('hex');
  if (!file.path) throw refusal('the files of this upload are kept somewhere else, so nobody can tell them apart. Store them in the handler, or upload them without a key.');
  for await (const chunk of createReadStream(file.path)) hash.update(chunk);
  return hash.digest('hex');
}

/** A part of a form: a text, or a file as multer and @fastify/multipart describe them. */
async function partOf(value) {
  if (Array.isArray(value)) return Promise.all(value.map(partOf));
  if (Buffer.isBuffer(value)) return { sha256: await hashOf({ buffer: value }) };
  if (value?.toBuffer || value?.fieldname && (value.buffer || value.path || value.size !== undefined)) {
    return { name: value.originalname ?? value.filename, type: value.mimetype, sha256: await hashOf(value) };
  }
  return value?.fieldname && 'value' in value ? value.value : value;
}

/** Each upload has a boundary of its own, so the parts of the form count. */
async function bodyOfForm({ body, file, files }) {
  const parts = {};
  for (const [name, value] of Object.entries(body ?? {})) parts[name] = await partOf(value);
  const all = [file, ...(Array.isArray(files) ? files : Object.values(files ?? {}).flat())].filter(Boolean);
  return Buffer.from(JSON.stringify([parts, ...await Promise.all(all.map(async (one) => [one.fieldname, await partOf(one)]))]));
}

/**
 * The bodies that a first request with the key may have had: as this version takes it, and as version 1.0 did.
 * @param {any} request
 * @returns {(Buffer | null)[] | Promise<Buffer[]>} a promise for an upload
 */
function bodiesOf(request) {
  const { rawBody, body, headers } = request;
  const sent = rawBody ?? body;
  if (Buffer.isBuffer(sent)) return [sent];
  if (!headers['transfer-encoding'] && !Number(headers['content-length'])) return [null];
  const isForm = /^multipart\//i.test(headers['content-type']);
  if (sent === undefined || !(request.raw ?? request).readableEnded) {
    throw refusal(isForm ? 'the body of this upload was not read. Put multer() before idempotent(), or attachFieldsToBody into the options of @fastify/multipart.'
      : 'the body of this request was not read. Put express.json() before idempotent(), and send JSON.');
  }
  if (isForm) return bodyOfForm(request).then((form) => (request.raw ? [form] : [form, Buffer.from(JSON.stringify(body))]));
  return [Buffer.from(typeof sent === 'string' ? sent : JSON.stringify(sent))];
}

module.exports = { bodiesOf, pathOf };
