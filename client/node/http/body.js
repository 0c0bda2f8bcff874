'use strict';
// Finds the body of a request for its fingerprint: as it was sent, or else as a parser has left it.
const { promisify } = require('node:util');
const { gunzip, inflate } = require('node:zlib');
const { coveredBody, coveredForm, hashOf, hashOfStream, targetOf } = require('../fingerprint.js');
const { BODY_MAX } = require('./held.js');
const { olderFingerprintsOf } = require('./older.js');
const { jsonOf, parsedForm, unsupportedBody } = require('./parsed.js');
const { Spool } = require('./spool.js');
const { isUnread, peek } = require('./unread.js');
const { coveredStream, largeUploadOf } = require('./upload.js');

const BODY_IS_GONE =
  'the body of this request is not available. Parse it before idempotent(), or keep its bytes in ' +
  'req.rawBody.';
const DECODERS = new Map([
  ['gzip', promisify(gunzip)],
  ['x-gzip', promisify(gunzip)],
  ['deflate', promisify(inflate)],
]);

/** @param {any} request */
const isMultipart = ({ headers }) => /^multipart\//i.test(headers['content-type']);

/** @param {any} request */
function hasParts(request) {
  return (
    isMultipart(request) ||
    /^application\/x-www-form-urlencoded/i.test(request.headers['content-type'])
  );
}

/** @param {any} request */
function isEmpty(request) {
  const { headers } = request;
  const { httpVersionMajor, stream } = request.raw ?? request;
  // In HTTP/2, a body needs neither of these headers.
  if (httpVersionMajor === 2 && headers['content-length'] === undefined)
    return stream.endAfterHeaders;
  return !headers['transfer-encoding'] && !Number(headers['content-length']);
}

/**
 * Whether the handler gets the body as a stream, which it can read only once.
 * @param {any} request
 */
const hasStream = (request) => !isEmpty(request) && isUnread(request.raw ?? request);

/**
 * @param {any} request
 * @returns {Promise<unknown>} its bytes, its Spool, its text, or the value of a parser
 */
async function sentBodyOf(request) {
  const sent = request.rawBody ?? request.body;
  const stream = request.raw ?? request;
  if (Buffer.isBuffer(sent) || sent instanceof Spool) return sent;
  if (isEmpty(request)) return Buffer.alloc(0);
  if (sent !== undefined && stream.readableEnded) return sent;
  if (isUnread(stream)) return peek(stream);
  throw unsupportedBody(BODY_IS_GONE);
}

/**
 * @param {any} request
 * @param {unknown} sent
 * @param {string[]} ignoredFields
 */
async function coveredOf(request, sent, ignoredFields) {
  const contentType = request.headers['content-type'] ?? '';
  const upload = await largeUploadOf(sent, contentType);
  if (upload) return coveredForm(upload.form, ignoredFields);
  if (sent instanceof Spool) return coveredStream(sent.chunks(), contentType);
  if (typeof sent === 'string' || Buffer.isBuffer(sent)) {
    const body = typeof sent === 'string' ? Buffer.from(sent) : sent;
    return coveredBody({ body, contentType, ignoredFields });
  }
  if (hasParts(request))
    return coveredForm(await parsedForm(request, isMultipart(request)), ignoredFields);
  return coveredBody({ body: Buffer.from(jsonOf(sent)), ignoredFields });
}

/**
 * The fingerprint of a request with this body, and then those that an older key can have.
 * @param {any} request
 * @param {unknown} body
 * @param {string[]} ignoredFields
 */
async function fingerprintsWith(request, body, ignoredFields) {
  const target = targetOf(request.method, request.originalUrl);
  const without = async (/** @type {string[]} */ ignored) => {
    const covered = await coveredOf(request, body, ignored);
    return Buffer.isBuffer(covered)
      ? hashOf({ ...target, covered })
      : hashOfStream({ ...target, covered });
  };
  const all = [await without(ignoredFields)];
  const hasRule = ignoredFields.length > 0;
  if (hasParts(request) || request.originalUrl.endsWith('?') || hasRule)
    all.push(...(await olderFingerprintsOf(request, body)));
  if (hasRule) all.push(await without([])); // the key may be older than the rule
  return all;
}

/**
 * A client that compresses its retry again sends other bytes, because gzip writes the time.
 * @param {any} request
 * @param {unknown} sent
 * @returns {Promise<Buffer | undefined>} nothing if the body counts as it was sent
 */
async function decodedBodyOf({ headers }, sent) {
  const decode = DECODERS.get(headers['content-encoding']?.toLowerCase());
  if (!decode || !Buffer.isBuffer(sent)) return undefined;
  // This also fails if a parser has decoded it.
  return decode(sent, { maxOutputLength: BODY_MAX }).catch(() => undefined);
}

/**
 * The members of the argument "request" of idempotency_open that say which request this is.
 * Throws ContentTooLarge.
 * @param {any} request
 * @param {string[]} ignoredFields
 * @returns {Promise<{ fingerprint: string, older_fingerprints?: string[] }>}
 */
async function fingerprintsOf(request, ignoredFields) {
  const sent = await sentBodyOf(request);
  const decoded = await decodedBodyOf(request, sent);
  const [fingerprint, ...older] = new Set([
    ...(decoded ? await fingerprintsWith(request, decoded, ignoredFields) : []),
    ...(await fingerprintsWith(request, sent, ignoredFields)),
  ]);
  return older.length > 0 ? { fingerprint, older_fingerprints: older } : { fingerprint };
}

/**
 * The parsed body as JSON, so that each attempt can get it as it was.
 * @param {any} request
 */
function snapshotOf(request) {
  const { body, rawBody } = request;
  const isParsed = typeof body === 'object' && body !== null && !Buffer.isBuffer(body);
  return isParsed && !rawBody && !isMultipart(request) ? jsonOf(body) : undefined;
}

module.exports = { fingerprintsOf, hasStream, snapshotOf };
