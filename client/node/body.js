'use strict';
// Finds the body of a request for its fingerprint: as it was sent, or else as a parser has left it.
const { coveredBody, coveredForm, fingerprintOf } = require('./fingerprint.js');
const { olderFingerprintsOf } = require('./older.js');
const { parsedForm, unsupportedBody } = require('./parsed.js');
const { isUnread, peek } = require('./unread.js');

const BODY_IS_GONE =
  'the body of this request is not available. Parse it before idempotent(), or keep its bytes in ' +
  'req.rawBody.';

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
const isEmpty = ({ headers }) =>
  !headers['transfer-encoding'] && !Number(headers['content-length']);

/**
 * Whether the handler gets the body as a stream, which it can read only once.
 * @param {any} request
 */
const hasStream = (request) => !isEmpty(request) && isUnread(request.raw ?? request);

/**
 * @param {any} request
 * @returns {Promise<unknown>} its bytes, its text, or the value of a parser
 */
async function sentBodyOf(request) {
  const sent = request.rawBody ?? request.body;
  const stream = request.raw ?? request;
  if (Buffer.isBuffer(sent)) return sent;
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
  const sent = await sentBodyOf(request);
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

module.exports = { fingerprintsOf, hasStream, snapshotOf };
