'use strict';
// Finds the body of a request for its fingerprint: as it was sent, or else as a parser has left it.
const { coveredBody, coveredForm, fingerprintOf } = require('./fingerprint.js');
const { olderFingerprintsOf } = require('./older.js');
const { parsedForm, unsupportedBody } = require('./parsed.js');

const UNREAD_UPLOAD =
  'the body of this upload was not read. Put multer() before idempotent(), or ' +
  'attachFieldsToBody into the options of @fastify/multipart.';
const UNREAD_BODY =
  'the body of this request was not read. Put express.json() before idempotent(), and send JSON.';

/** @param {any} request */
const isMultipart = ({ headers }) => /^multipart\//i.test(headers['content-type']);

/** @param {any} request */
function hasParts(request) {
  return (
    isMultipart(request) ||
    /^application\/x-www-form-urlencoded/i.test(request.headers['content-type'])
  );
}

/**
 * @param {any} request
 * @returns {unknown} its bytes, its text, or the value of a parser
 */
function sentBodyOf(request) {
  const { rawBody, body, headers } = request;
  const sent = rawBody ?? body;
  if (Buffer.isBuffer(sent)) return sent;
  const isEmpty = !headers['transfer-encoding'] && !Number(headers['content-length']);
  if (isEmpty) return Buffer.alloc(0);
  if (sent !== undefined && (request.raw ?? request).readableEnded) return sent;
  throw unsupportedBody(isMultipart(request) ? UNREAD_UPLOAD : UNREAD_BODY);
}

/**
 * @param {any} request
 * @param {unknown} sent
 * @param {string[]} ignoredFields
 */
async function coveredOf(request, sent, ignoredFields) {
  if (typeof sent === 'string' || Buffer.isBuffer(sent)) {
    const body = typeof sent === 'string' ? Buffer.from(sent) : sent;
    return coveredBody({ body, contentType: request.headers['content-type'], ignoredFields });
  }
  if (hasParts(request))
    return coveredForm(await parsedForm(request, isMultipart(request)), ignoredFields);
  return coveredBody({ body: Buffer.from(JSON.stringify(sent)), ignoredFields });
}

/**
 * The members of the argument "request" of idempotency_open that say which request this is.
 * @param {any} request
 * @param {string[]} ignoredFields
 * @returns {Promise<{ fingerprint: string, older_fingerprints?: string[] }>}
 */
async function fingerprintsOf(request, ignoredFields) {
  const { method, originalUrl: target } = request;
  const sent = sentBodyOf(request);
  const covered = await coveredOf(request, sent, ignoredFields);
  const fingerprint = fingerprintOf({ method, target, covered });
  const mayHaveChanged = hasParts(request) || target.endsWith('?') || ignoredFields.length > 0;
  if (!mayHaveChanged) return { fingerprint };
  const older = new Set(await olderFingerprintsOf(request, sent));
  // The key may be older than the rule.
  if (ignoredFields.length > 0)
    older.add(fingerprintOf({ method, target, covered: await coveredOf(request, sent, []) }));
  older.delete(fingerprint);
  return { fingerprint, older_fingerprints: [...older] };
}

/**
 * The parsed body as JSON, so that each attempt can get it as it was.
 * @param {any} request
 */
function snapshotOf(request) {
  const { body, rawBody } = request;
  const isParsed = typeof body === 'object' && body !== null && !Buffer.isBuffer(body);
  return isParsed && !rawBody && !isMultipart(request) ? JSON.stringify(body) : undefined;
}

module.exports = { fingerprintsOf, snapshotOf };
