'use strict';
// Finds the body of a request for its fingerprint: as it was sent, or else as a parser has left it.
const { IncomingMessage } = require('node:http');
const { Http2ServerRequest } = require('node:http2');
const { Readable } = require('node:stream');
const { promisify } = require('node:util');
const { gunzip, inflate } = require('node:zlib');
const {
  coveredBody,
  coveredForm,
  coveredJson,
  hashOf,
  hashOfStream,
  targetOf,
} = require('../fingerprint/fingerprint.js');
const { canonicalValue } = require('../fingerprint/canonical.js');
const { boundaryOf, isUrlEncoded } = require('../fingerprint/parts.js');
const { BodyLimits } = require('./body_limits.js');
const { BODY_MAX } = require('./held.js');
const { olderFingerprintsOf } = require('./older.js');
const { jsonOf, parsedForm, unsupportedBody } = require('./parsed.js');
const {
  CHUNK_SIZE,
  ContentTooLarge,
  FILE_MAX,
  Spool,
  chunksOf,
  tooLong,
  tooMuchText,
} = require('./spool.js');
const { coveredStream, isLarge, largeUploadOf } = require('./upload.js');

/** @typedef {import('./messages.js').Request} Request */
/**
 * @typedef {object} Fingerprints
 * @property {string[]} hashes those that a sealed row can have, the current one first
 * @property {() => Promise<string[]>} olderHashes computes those that only a plain row can have.
 *   Call it before endBody().
 */

const BODY_IS_GONE =
  'the body of this request is not available, because earlier code has read from it. Run this ' +
  'package before a streaming parser, such as skipper or graphql-upload. If that code reads the ' +
  'whole body, keep its bytes in req.rawBody, or put the fields into req.body and list the files ' +
  'in req.files as [{ fieldname, originalname, path }].';
const DECODERS = new Map([
  ['gzip', promisify(gunzip)],
  ['x-gzip', promisify(gunzip)],
  ['deflate', promisify(inflate)],
]);

/** @type {WeakMap<object, Spool>} The temporary files from which requests get their bodies. */
const spools = new WeakMap();
/** @type {WeakMap<object, Buffer | Spool>} The bodies that we have read and put back. */
const peeked = new WeakMap();

/** @param {Request} request */
const isMultipart = ({ headers }) => /^multipart\//i.test(headers['content-type'] ?? '');

/** @param {Request} request */
function hasParts(request) {
  return (
    isMultipart(request) ||
    /^application\/x-www-form-urlencoded/i.test(request.headers['content-type'] ?? '')
  );
}

/** @param {Request} request */
function isEmpty(request) {
  const { headers } = request;
  const { httpVersionMajor, stream } = request.raw ?? request;
  // In HTTP/2, a body needs neither of these headers.
  if (httpVersionMajor === 2 && headers['content-length'] === undefined)
    return stream.endAfterHeaders;
  return !headers['transfer-encoding'] && !Number(headers['content-length']);
}

/**
 * Whether no parser has read the body yet.
 * @param {unknown} stream
 * @returns {stream is IncomingMessage | Http2ServerRequest}
 */
const isUnread = (stream) =>
  (stream instanceof IncomingMessage || stream instanceof Http2ServerRequest) &&
  !stream.readableDidRead &&
  !stream.readableFlowing;

/**
 * serverless-express marks its request as unreadable as soon as the application waits for the first
 * time, so a parser behind this package would skip the body because we have waited. Returns a
 * function that makes a call with the request as readable as it is now.
 * @param {any} stream the request of Node
 * @returns {<Value>(call: () => Value) => Value}
 */
function keepReadable(stream) {
  const wasReadable = stream.readable;
  return (call) => {
    const isOnlyMarked = !stream.readable && !stream.readableEnded && !stream.destroyed;
    if (!wasReadable || !isOnlyMarked) return call();
    stream.readable = true;
    try {
      return call();
    } finally {
      stream.readable = false;
    }
  };
}

/**
 * Whether all bytes have arrived. In HTTP/2, the member "complete" waits until they were read.
 * @param {IncomingMessage | Http2ServerRequest} stream
 */
const hasArrived = (stream) =>
  stream instanceof IncomingMessage ? stream.complete : stream.stream.readableEnded;

const aborted = () =>
  Object.assign(new Error('pg-idempotency: the request was aborted'), { status: 400 });

/**
 * Writes a long body into a temporary file, which endBody() removes. Throws ContentTooLarge.
 * @param {IncomingMessage | Http2ServerRequest} stream
 * @param {Readable} source of its bytes
 */
async function spoolFor(stream, source) {
  if (isUrlEncoded(stream.headers['content-type'] ?? '')) throw tooMuchText();
  const spool = await Spool.of(source);
  spools.set(stream, spool);
  return spool;
}

/**
 * Reads a body into a temporary file, and lets the request read from there. Throws ContentTooLarge.
 * @param {IncomingMessage | Http2ServerRequest} stream whose end has not arrived
 * @param {Buffer[]} chunks that were read from it
 */
async function divert(stream, chunks) {
  // Node pushes into this source instead, because the request must not end before the
  // handler reads it.
  const source = new Readable({ read: (size) => stream._read(size), highWaterMark: CHUNK_SIZE });
  source.on('error', () => {}); // its reader gets the error too
  const abort = () => source.destroy(aborted());
  for (const chunk of chunks.splice(0)) source.push(chunk);
  while (stream.readableLength > 0) source.push(stream.read());
  stream.once('close', abort).push = (chunk) => source.push(chunk);
  const spool = await spoolFor(stream, source).finally(() => {
    Reflect.deleteProperty(stream.off('close', abort), 'push');
  });

  const stored = spool.chunks();
  stream._read = () => {
    stored.next().then(
      ({ value }) => stream.push(value ?? null),
      (error) => stream.destroy(error),
    );
  };
  stream.push(Buffer.alloc(0)); // it ends the read that the source has served
  return spool;
}

/**
 * The fingerprint needs an unread body before the handler reads it. So this reads all bytes, and
 * puts them back before the stream can end. Throws ContentTooLarge.
 * @param {IncomingMessage | Http2ServerRequest} stream
 * @returns {Promise<Buffer | Spool>}
 */
function peek(stream) {
  return new Promise((resolve, reject) => {
    /** @type {Buffer[]} */
    const chunks = [];
    let size = 0;
    const length = Number(stream.headers['content-length']);
    const stop = () => stream.off('readable', read).off('close', abort);

    function abort() {
      stop();
      reject(aborted());
    }

    function moveToFile() {
      divert(stop(), chunks).then(resolve, (error) => {
        stream.push(Buffer.alloc(0));
        stream.resume(); // a client may send the rest before it reads the response
        reject(error);
      });
    }

    function read() {
      // The request of an adapter for AWS Lambda is complete, but fills its buffer only on demand.
      if (length > 0 && size === 0 && stream.readableLength === 0) stream.read(0);
      while (stream.readableLength > 0) {
        const chunk = stream.read();
        chunks.push(chunk);
        size += chunk.length;
      }
      if (hasArrived(stream)) {
        const body = Buffer.concat(chunks);
        stop().unshift(body);
        // A long body has the same fingerprint, however its last bytes arrive.
        resolve(size > BODY_MAX ? spoolFor(stream, Readable.from([body])) : body);
      } else if (size > BODY_MAX) {
        moveToFile();
      }
    }

    if (stream.destroyed) abort();
    else if (length > FILE_MAX) reject(tooLong());
    else if (hasArrived(stream)) read();
    else if (length > BODY_MAX) moveToFile();
    else stream.on('readable', read).on('close', abort);
  });
}

/**
 * After the exchange: removes the temporary file of a request, as soon as nobody reads from it.
 * @param {Request} request
 * @param {{ isPassedOn: boolean }} facts whether later handlers may begin to read it
 */
function endBody(request, { isPassedOn }) {
  /** @type {any} */
  const stream = request.raw ?? request;
  const spool = spools.get(stream);
  if (!spool) return;
  const socket = stream.httpVersionMajor === 2 ? stream.stream : stream.socket;
  const close = () => {
    socket?.off('close', close);
    spool.close().catch(() => {});
  };
  if (stream.destroyed || socket.destroyed) return close();
  stream.once('close', close);
  socket.once('close', close);
  // Node discards a body that nobody has begun to read, but we have.
  if (!isPassedOn && stream.readableFlowing === null) stream.resume();
}

/**
 * Whether only we have read the body, for a handler that has then passed the request on.
 * @param {any} stream
 */
const isPutBack = (stream) =>
  peeked.has(stream) && !stream.readableFlowing && !stream.readableEnded;

/**
 * Whether a parser has got to the end of the body. formidable reports its files at the last
 * boundary, which can be before the stream has ended.
 * @param {Request} request
 */
function isParsed(request) {
  const stream = request.raw ?? request;
  const hasFiles = Boolean(request.files) && typeof request.files === 'object';
  return Boolean(stream.readableEnded) || (hasFiles && isMultipart(request) && !isUnread(stream));
}

/**
 * Whether the bytes of the body are gone, and only the value of a parser is left.
 * @param {Request} request
 */
function hasOnlyParsedBody(request) {
  const sent = request.rawBody ?? request.body;
  const isAsSent = typeof sent === 'string' || Buffer.isBuffer(sent) || sent instanceof Spool;
  return !isAsSent && !isEmpty(request) && isParsed(request);
}

/**
 * @param {Request} request
 * @returns {Promise<unknown>} its bytes, its Spool, its text, or the value of a parser
 */
async function sentBodyOf(request) {
  const sent = request.rawBody ?? request.body;
  const stream = request.raw ?? request;
  if (Buffer.isBuffer(sent) || sent instanceof Spool) return sent;
  if (isEmpty(request)) return Buffer.alloc(0);
  if (sent !== undefined && isParsed(request)) return sent;
  if (isPutBack(stream)) return peeked.get(stream);
  if (!isUnread(stream)) throw unsupportedBody(BODY_IS_GONE);
  const body = await peek(stream);
  peeked.set(stream, body);
  return body;
}

/**
 * @param {unknown} sent
 * @returns {Buffer | Spool | undefined} nothing for the value of a parser
 */
function bytesIn(sent) {
  if (typeof sent === 'string') return Buffer.from(sent);
  return sent instanceof Spool || Buffer.isBuffer(sent) ? sent : undefined;
}

/**
 * @param {Request} request
 * @param {unknown} sent
 * @param {string[]} ignoredFields
 */
async function coveredOf(request, sent, ignoredFields) {
  const contentType = request.headers['content-type'] ?? '';
  const body = bytesIn(sent);
  if (body) {
    const upload = await largeUploadOf(body, contentType);
    if (upload) return coveredForm(upload.form, ignoredFields);
    if (body instanceof Spool) return coveredStream(body.chunks(), contentType);
    if (isLarge(body) && boundaryOf(contentType))
      return coveredJson(body, ignoredFields) ?? coveredStream(chunksOf(body), contentType);
    return coveredBody({ body, contentType, ignoredFields });
  }
  // Only the value of a parser is left.
  if (hasParts(request))
    return coveredForm(await parsedForm(request, isMultipart(request)), ignoredFields);
  const canonical = ignoredFields.length === 0 ? canonicalValue(sent) : undefined;
  if (canonical !== undefined) return Buffer.from(canonical);
  return coveredBody({ body: Buffer.from(jsonOf(sent)), ignoredFields });
}

/**
 * @param {Request} request
 * @param {unknown} body
 * @param {string[]} ignoredFields
 */
async function hashWith(request, body, ignoredFields) {
  const target = targetOf(request.method, request.originalUrl);
  const covered = await coveredOf(request, body, ignoredFields);
  return Buffer.isBuffer(covered)
    ? hashOf({ ...target, covered })
    : hashOfStream({ ...target, covered });
}

/**
 * @param {Request} request
 * @param {unknown[]} bodies
 * @param {string[]} ignoredFields
 */
async function hashesOf(request, bodies, ignoredFields) {
  /** @type {Set<string>} */
  const hashes = new Set();
  for (const body of bodies) {
    hashes.add(await hashWith(request, body, ignoredFields));
    // The key may be older than the rule.
    if (ignoredFields.length > 0) hashes.add(await hashWith(request, body, []));
  }
  return [...hashes];
}

/**
 * @param {Request} request
 * @param {unknown[]} bodies
 */
async function olderHashesOf(request, bodies) {
  if (!hasParts(request) && !request.originalUrl.endsWith('?')) return [];
  const hashes = [];
  for (const body of bodies) hashes.push(...(await olderFingerprintsOf(request, body)));
  return hashes;
}

/**
 * A client that compresses its retry again sends other bytes, because gzip writes the time.
 * @param {Request} request
 * @param {unknown} sent
 * @returns {Promise<Buffer | undefined>} nothing if the body counts as it was sent
 */
async function decodedBodyOf({ headers }, sent) {
  const decode = DECODERS.get(headers['content-encoding']?.toLowerCase() ?? '');
  if (!decode || !Buffer.isBuffer(sent)) return undefined;
  // This also fails if a parser has decoded it.
  return decode(sent, { maxOutputLength: BODY_MAX }).catch(() => undefined);
}

/**
 * Says which request this is. Throws ContentTooLarge.
 * @param {Request} request
 * @param {string[]} ignoredFields
 * @returns {Promise<Fingerprints>}
 */
async function fingerprintsOf(request, ignoredFields, limits = new BodyLimits()) {
  const sent = await sentBodyOf(request);
  const decoded = await decodedBodyOf(request, sent);
  try {
    // The value of a parser is in memory already, and has passed the limit of that parser.
    for (const body of [decoded, bytesIn(sent)]) {
      if (!body) continue;
      limits.checkJson(body);
      await limits.checkForm(body, request.headers['content-type'] ?? '');
    }
  } catch (error) {
    // The body is too costly to parse, so a retry has to send the same bytes. But the boundary of
    // an upload changes, and an ignored field must not reach the hash.
    const covered = decoded ?? bytesIn(sent);
    const needsParser = ignoredFields.length > 0 || isMultipart(request);
    if (!(error instanceof ContentTooLarge) || needsParser || !Buffer.isBuffer(covered))
      throw error;
    const hash = hashOf({ ...targetOf(request.method, request.originalUrl), covered });
    return { hashes: [hash], olderHashes: async () => [] };
  }
  // A library that does not decompress has stored the hash of the body as it was sent.
  const bodies = decoded ? [decoded, sent] : [sent];
  return {
    hashes: await hashesOf(request, bodies, ignoredFields),
    olderHashes: () => olderHashesOf(request, bodies),
  };
}

module.exports = {
  endBody,
  fingerprintsOf,
  hasOnlyParsedBody,
  keepReadable,
};
