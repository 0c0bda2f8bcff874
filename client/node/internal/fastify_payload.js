'use strict';
// Converts between the payloads that Fastify passes through its onSend hooks, and stored bytes.
const { isUtf8 } = require('node:buffer');
const { PassThrough, Readable, finished } = require('node:stream');
const { BODY_MAX, STREAMED } = require('../http/held.js');

/** @typedef {'nothing' | 'text' | 'bytes' | 'stream'} Kind */

// A Response from fetch() has these, but they describe another connection.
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
 * The kind that a stored body probably had. Fastify gives each string a type, gives a Buffer the
 * type application/octet-stream by default, and leaves only a stream without a type.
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
 * Hooks treat each kind of payload in its own way, so they get a body in the kind that they expect.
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
 * Fastify takes a Response apart only after its hooks, but its status decides about the commit.
 * Returns the payload that is left.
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
 * Reads a stream as Fastify does, which also takes web streams, and older streams that have only
 * pipe() and events. Destroying the result ends the source.
 * @param {any} source
 * @returns {Readable}
 */
function readableOf(source) {
  if (typeof source.pipe !== 'function') return Readable.fromWeb(source);
  const readable = new PassThrough({ writableObjectMode: true });
  const end = [source.destroy, source.close, source.abort].find((one) => typeof one === 'function');
  finished(source, { writable: false }, (error) => {
    // The reader gets the earlier parts first.
    if (error) setImmediate(() => readable.destroy(error));
  });
  finished(readable, (error) => error && end?.call(source));
  source.pipe(readable);
  return readable;
}

/**
 * A stream that ends can be stored.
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
