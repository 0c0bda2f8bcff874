'use strict';
// Computes the fingerprints of formats 1 and 2, so that keys stored in those formats still replay.
// They differ from today's for forms, uploads, and a question mark without a query.
const { createHash } = require('node:crypto');
const { coveredBody, hashOf, hashOfStream } = require('../fingerprint/fingerprint.js');
const { boundaryOf, splitOnce } = require('../fingerprint/parts.js');
const {
  filesOfMulter,
  hashOfFile,
  isFieldOfFastify,
  isFileOfFastify,
  jsonOf,
} = require('./parsed.js');
const { CHUNK_SIZE, Spool } = require('./spool.js');
const { isLarge, largeUploadOf } = require('./upload.js');

/** @typedef {import('./messages.js').Request} Request */

const MULTIPART = /^multipart\//i;
const SLICE = /.{1,10000}/gsu; // it never ends inside a surrogate pair

/** @param {any} file */
async function describeFile(file) {
  const name = file.originalname ?? file.filename;
  return { name, type: file.mimetype, sha256: await hashOfFile(file) };
}

/**
 * @param {any} value of a parsed upload
 * @returns {Promise<unknown>}
 */
async function describe(value) {
  if (Array.isArray(value)) return Promise.all(value.map(describe));
  if (Buffer.isBuffer(value)) return { sha256: await hashOfFile(value) };
  if (isFileOfFastify(value)) return describeFile(value);
  return isFieldOfFastify(value) ? value.value : value;
}

/** @param {Request} request of Express or Fastify */
async function parsedUploads(request) {
  /** @type {Record<string, unknown>} */
  const fields = {};
  for (const [name, value] of Object.entries(request.body ?? {}))
    fields[name] = await describe(value);
  const files = [];
  for (const file of filesOfMulter(request)) {
    // The function file() of @fastify/multipart was written as two nulls.
    files.push(
      typeof file === 'function' ? [null, null] : [file.fieldname, await describeFile(file)],
    );
  }
  const ofFormat2 = jsonOf([fields, ...files]);
  // Format 1 does not cover the files of multer.
  return request.raw ? [ofFormat2] : [ofFormat2, jsonOf(request.body) ?? ''];
}

/**
 * Gives Node's parser a small upload as it is. Of a large one it gets only what we have counted,
 * because it has no limits, and may read another type or boundary in an odd header.
 * @param {Buffer | Spool} sent
 * @param {import('./upload.js').Upload | undefined} large
 * @param {string} contentType
 */
function responseWith(sent, large, contentType) {
  if (Buffer.isBuffer(sent) && !isLarge(sent))
    return new Response(sent, { headers: { 'Content-Type': contentType } });
  if (!large) return undefined; // it is broken
  const boundary = boundaryOf(contentType);
  const text = ['', ...large.outline, '--\r\n'].join(`\r\n--${boundary}`).slice(2);
  const headers = { 'Content-Type': `multipart/form-data; boundary=${JSON.stringify(boundary)}` };
  return new Response(Buffer.from(text, 'latin1'), { headers });
}

/**
 * @param {Buffer | Spool} sent the body that keyed() has read
 * @param {string} contentType
 * @returns {Promise<string[][] | undefined>} nothing if format 2 has no fingerprint for it
 */
async function partsOfWebUpload(sent, contentType) {
  const large = await largeUploadOf(sent, contentType);
  const response = responseWith(sent, large, contentType);
  const form = await response?.formData().catch(() => undefined);
  if (!form) return undefined;
  const parts = [];
  for (const [name, value] of form) {
    if (typeof value === 'string') {
      parts.push([name, value]);
    } else if (large && value.name) {
      parts.push([name, value.name, value.type, await value.text()]);
    } else {
      const hash = createHash('sha256').update(Buffer.from(await value.arrayBuffer()));
      parts.push([name, value.name, value.type, hash.digest('hex')]);
    }
  }
  return parts;
}

/**
 * Their canonical JSON. It comes in slices, because escapes can make a text six times as long.
 * @param {string[][]} parts
 */
async function* jsonOfParts(parts) {
  let json = '[';
  for (const [number, part] of parts.entries()) {
    json += number === 0 ? '[' : ',[';
    for (const [index, text] of part.entries()) {
      json += index === 0 ? '"' : ',"';
      for (const [slice] of text.matchAll(SLICE)) {
        json += JSON.stringify(slice).slice(1, -1);
        if (json.length < CHUNK_SIZE) continue;
        yield Buffer.from(json);
        json = '';
      }
      json += '"';
    }
    json += ']';
  }
  yield Buffer.from(`${json}]`);
}

/**
 * @param {Request} request
 * @param {unknown} sent its bytes, its text, or the value of a parser
 * @returns {Promise<(string | Buffer)[]>}
 */
async function olderBodiesOf(request, sent) {
  if (Buffer.isBuffer(sent)) return [sent];
  if (MULTIPART.test(request.headers['content-type'] ?? '')) return parsedUploads(request);
  return [typeof sent === 'string' ? sent : jsonOf(sent)];
}

/**
 * @param {Request} request
 * @param {unknown} sent its bytes, its text, or the value of a parser
 */
async function olderFingerprintsOf(request, sent) {
  const { method, originalUrl } = request;
  const [path, rest] = splitOnce(originalUrl, '?');
  const query = path === originalUrl ? undefined : rest;
  const contentType = request.headers['content-type'] ?? '';
  if (sent instanceof Spool && !boundaryOf(contentType))
    return [await hashOfStream({ method, path, query, covered: sent.chunks() })];
  const isWebUpload = Buffer.isBuffer(sent) && request.isWeb && MULTIPART.test(contentType);
  if (sent instanceof Spool || isWebUpload) {
    const parts = await partsOfWebUpload(sent, contentType);
    return parts ? [await hashOfStream({ method, path, query, covered: jsonOfParts(parts) })] : [];
  }
  const bodies = await olderBodiesOf(request, sent);
  return bodies
    .map((body) => (Buffer.isBuffer(body) ? body : Buffer.from(body)))
    .map((body) => hashOf({ method, path, query, covered: coveredBody({ body }) }));
}

module.exports = { olderFingerprintsOf };
