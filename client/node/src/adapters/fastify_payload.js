'use strict';
// Converts between the payloads that Fastify passes through its onSend hooks, and stored bytes.
const { isUtf8 } = require('node:buffer');
const { PassThrough, Readable, finished } = require('node:stream');
const { BODY_MAX, STREAMED } = require('../http/held.js');

/** @typedef {'nothing' | 'text' | 'bytes' | 'stream'} Kind */

// A Response from fetch() can have these headers. They describe the connection to the other
// service, so we do not copy them to the reply.
const HOP_BY_HOP =
  /^(connection|keep-alive|proxy-connection|te|trailer|transfer-encoding|upgrade)$/;

/** @param {unknown} payload */
const isWebResponse = (payload) => Object.prototype.toString.call(payload) === '[object Response]';

/**
 * @param {any} payload
 * @returns {Kind | 'invalid'} Fastify refuses an invalid payload, unless a later hook converts it.
 */
function kindOf(payload) {
  if (payload === undefined || payload === null) return 'nothing';
  if (typeof payload === 'string') return 'text';
  if (Buffer.isBuffer(payload)) return 'bytes';
  if (isWebResponse(payload)) return payload.bodyUsed ? 'invalid' : kindOf(payload.body);
  if (typeof payload.pipe === 'function') return 'stream';
  return typeof payload.getReader === 'function' && !payload.locked ? 'stream' : 'invalid';
}

/**
 * Guesses from Content-Type which kind of payload a stored body was. Fastify gives each string a
 * type, gives a Buffer application/octet-stream by default, and leaves only a stream untyped.
 * @param {import('../http/messages.js').Response} response
 * @returns {Kind}
 */
function likelyKindOf({ headers, body = '' }) {
  const type = Object.entries(headers).find(([name]) => name.toLowerCase() === 'content-type')?.[1];
  if (!type) return body.length > 0 ? 'stream' : 'nothing';
  const isText = typeof body === 'string' || isUtf8(body);
  return isText && type !== 'application/octet-stream' ? 'text' : 'bytes';
}

/**
 * Converts a body to a payload of the given kind, because onSend hooks treat strings, Buffers and
 * streams differently.
 * @param {Buffer | string | undefined} body
 * @param {Kind} kind
 */
function payloadOf(body = '', kind) {
  if (kind === 'nothing') return undefined;
  if (kind === 'text') return String(body);
  const bytes = typeof body === 'string' ? Buffer.from(body) : body;
  return kind === 'bytes' ? bytes : Readable.from([bytes], { objectMode: false });
}

/**
 * If the payload is a web Response, copies its status and headers to the reply, and returns its
 * body. Fastify does so only after the onSend hooks, but we need the status to decide whether to
 * commit. Any other payload is returned as it is.
 * @param {import('../http/messages.js').FastifyReply} reply
 * @param {any} payload
 */
function unpacked(reply, payload) {
  if (!isWebResponse(payload)) return payload;
  reply.code(payload.status);
  const isDecoded = (payload.headers.get('content-encoding') ?? 'identity') !== 'identity';
  for (const [name, value] of payload.headers) {
    const isStaleLength = name === 'content-length' && isDecoded;
    if (!HOP_BY_HOP.test(name) && !isStaleLength) reply.header(name, value);
  }
  return payload.body;
}

/**
 * Returns a Readable for any stream that Fastify accepts, including web streams, and older streams
 * that have only pipe() and events. Destroying the Readable ends the source.
 * @param {any} source
 * @returns {Readable}
 */
function readableOf(source) {
  if (typeof source.pipe !== 'function') return Readable.fromWeb(source);
  const readable = new PassThrough({ writableObjectMode: true });
  const end = [source.destroy, source.close, source.abort].find((one) => typeof one === 'function');
  finished(source, { writable: false }, (error) => {
    // Delay the error, so that the reader first gets the chunks that came before it.
    if (error) setImmediate(() => readable.destroy(error));
  });
  finished(readable, (error) => error && end?.call(source));
  source.pipe(readable);
  return readable;
}

/**
 * Reads a stream to its end, so that it can be stored. Throws if it exceeds BODY_MAX.
 * @param {Readable} stream
 */
async function collected(stream) {
  const chunks = [];
  let size = 0;
  for await (const chunk of stream) {
    chunks.push(Buffer.from(chunk));
    size += chunk.length;
    if (size > BODY_MAX) throw new Error(STREAMED); // this also destroys the stream
  }
  return Buffer.concat(chunks);
}

module.exports = { collected, kindOf, likelyKindOf, payloadOf, readableOf, unpacked };
