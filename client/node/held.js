'use strict';
// Holds back the response of a handler until its transaction has committed. Express, NestJS and raw
// replies of Fastify respond by calling the methods of Node's ServerResponse.
const { isStale } = require('./transaction.js');

/** @typedef {import('./responses.js').Response} Response */
/** @typedef {import('./responses.js').Headers} Headers */
/** @typedef {{ resolve: (response?: Response) => void, reject: (error: unknown) => void }} Settlers */

const BODY_MAX = 64 * 1024 * 1024;
const STREAMED =
  'pg-idempotency: this response is a stream, and retries could not get it. ' +
  'Keep this route out of idempotency.';

/**
 * Whether an ETag is the weak one that Express makes of each body: its length and its SHA-1. The
 * server may write the body in another way.
 * @param {unknown} etag
 * @param {Buffer | string} [body]
 */
function isETagOfExpress(etag, body = '') {
  const [, length] = /^W\/"([0-9a-f]+)-[A-Za-z0-9+/]{27}"$/.exec(String(etag)) ?? [];
  return parseInt(length, 16) === Buffer.byteLength(body);
}

/**
 * The headers that a handler has added to those that were there, except the length.
 * @param {Record<string, unknown>} headers
 * @param {Record<string, unknown>} before
 */
function addedHeaders(headers, before) {
  /** @type {Headers} */
  const added = {};
  for (const [name, value] of Object.entries(headers)) {
    const wasThere = name in before && String(value) === String(before[name]);
    if (name === 'content-length' || wasThere) continue;
    added[name] = Array.isArray(value) ? value.map(String) : String(value);
  }
  return added;
}

/**
 * Calls a function when the handler has ended a response that is not held back. The event "finish"
 * does not come if the client has gone.
 * @param {any} response
 * @param {(status: number) => void} call
 */
function afterEnd(response, call) {
  const { end } = response;
  response.end = (/** @type {unknown[]} */ ...args) => {
    const result = end.apply(response, args);
    call(response.statusCode);
    return result;
  };
}

class HeldResponse {
  #response;
  #original;
  #before;
  #isKeyed;
  /** @type {Settlers | undefined} */
  #settle;
  /** @type {(Buffer | string)[]} */
  #chunks = [];
  #size = 0;
  #hasEnded = false;
  /** Whether the handler wanted to send a part before the end. */
  #isStream = false;
  #isReleased = false;

  /**
   * @param {any} response
   * @param {boolean} isKeyed without a key, a response may be a stream
   */
  constructor(response, isKeyed) {
    const { end, write, writeHead, flushHeaders } = response;
    this.#response = response;
    this.#isKeyed = isKeyed;
    this.#original = { end, write, writeHead, flushHeaders };
    this.#before = { statusCode: response.statusCode, headers: response.getHeaders() };
    this.#hold();
  }

  /** Whether the handler has written something, but not all of it. */
  get hasBegun() {
    return this.#chunks.length > 0 && !this.#hasEnded;
  }

  /** @type {import('./handler.js').Held['next']} */
  next(start) {
    if (this.#hasEnded || this.#chunks.length > 0) this.reset();
    return new Promise((resolve, reject) => {
      this.#settle = { resolve, reject };
      start(resolve, reject);
    });
  }

  reset() {
    const response = this.#response;
    this.#hasEnded = false;
    this.#chunks = [];
    this.#size = 0;
    this.#hold(); // middleware of the first response, such as a session, ends a response only once
    for (const name of response.getHeaderNames()) response.removeHeader(name);
    this.#setHeaders(this.#before.headers);
    response.statusCode = this.#before.statusCode;
  }

  /** Lets others respond. */
  release() {
    this.#isReleased = true;
    Object.assign(this.#response, this.#original);
  }

  /**
   * Sends the response. If the handler has begun a stream, that goes on.
   * @param {Response} final
   */
  send({ status, headers, body, isStream }) {
    const response = this.#response;
    this.release();
    response.statusCode = status;
    this.#setHeaders(headers);
    if (isStream) {
      for (const chunk of this.#chunks) response.write(chunk);
      if (this.#hasEnded) response.end();
      else if (this.#chunks.length === 0) response.flushHeaders();
      return;
    }
    if (body?.length) response.setHeader('Content-Length', Buffer.byteLength(body));
    else response.removeHeader('Content-Length');
    response.end(body?.length ? body : undefined);
    if (this.#isStream) response.write = () => true; // it was refused, and the handler may go on
  }

  /** After send(): anything else that is done to the response has no effect, and is no error. */
  mute() {
    const response = this.#response;
    for (const name of ['setHeader', 'removeHeader', 'writeHead', 'flushHeaders', 'end']) {
      response[name] = () => response;
    }
    response.write = () => true;
  }

  #hold() {
    const response = this.#response;
    response.write = this.#write.bind(this);
    response.end = this.#end.bind(this);
    response.writeHead = this.#writeHead.bind(this);
    response.flushHeaders = this.#flush.bind(this);
  }

  /**
   * @param {number} status
   * @param {any[]} rest a reason, the headers, or both
   */
  #writeHead(status, ...rest) {
    const response = this.#response;
    const headers = rest.at(-1);
    response.statusCode = status;
    if (Array.isArray(headers)) {
      for (let index = 0; index < headers.length; index += 2)
        response.setHeader(headers[index], headers[index + 1]);
    } else if (typeof headers === 'object' && headers !== null) {
      this.#setHeaders(headers);
    }
    return response;
  }

  /**
   * @param {Buffer | string} chunk
   * @param {any[]} rest an encoding, a callback, or both
   */
  #write(chunk, ...rest) {
    const response = this.#response;
    // Middleware may have kept this method.
    if (this.#isReleased) return this.#original.write.call(response, chunk, ...rest);
    if (this.#isStale) return true;
    this.#add(chunk, rest[0]);
    const callback = rest.find((argument) => typeof argument === 'function');
    if (callback) process.nextTick(callback);
    // With a key, parts are collected. Middleware such as a session may write the body in that way.
    const isEndless =
      this.#size > BODY_MAX || /event-stream/.test(response.getHeader('Content-Type'));
    if (!this.#isKeyed || isEndless) this.#flush();
    return true;
  }

  /** The client should get what there is. */
  #flush() {
    if (this.#isReleased) this.#original.flushHeaders.call(this.#response);
    if (this.#isReleased || this.#isStale) return;
    this.#isStream = true;
    if (this.#isKeyed) this.#settle?.reject(new Error(STREAMED));
    else this.#settle?.resolve({ status: this.#response.statusCode, headers: {}, isStream: true });
  }

  /** @param {any[]} args a chunk, an encoding and a callback, each of which can be missing */
  #end(...args) {
    const response = this.#response;
    if (this.#isReleased && !this.#hasEnded) return this.#original.end.apply(response, args);
    if (this.#isStale || this.#hasEnded) return response;
    const callback = args.find((argument) => typeof argument === 'function');
    const [chunk, encoding] = args.filter((argument) => typeof argument !== 'function');
    if (callback) response.once('finish', callback);
    if (chunk !== undefined && chunk !== null) this.#add(chunk, encoding);
    response.writeHead(response.statusCode); // some middleware adds its headers here
    this.#hasEnded = true;
    const body = this.#body;
    if (!this.#isFlowing && isETagOfExpress(response.getHeader('etag'), body))
      response.removeHeader('etag');
    const headers = addedHeaders(response.getHeaders(), this.#before.headers);
    this.#settle?.resolve({ status: response.statusCode, headers, body });
    return response;
  }

  get #body() {
    const chunks = this.#chunks;
    return chunks.length > 1 ? Buffer.concat(chunks.map((chunk) => Buffer.from(chunk))) : chunks[0];
  }

  /** Whether it is a stream that goes on while its transaction commits. */
  get #isFlowing() {
    return this.#isStream && !this.#isKeyed;
  }

  /** Whether somebody responds for an attempt that was given up. */
  get #isStale() {
    return !this.#isFlowing && isStale();
  }

  /**
   * @param {Buffer | string} chunk
   * @param {any} encoding
   */
  #add(chunk, encoding) {
    const hasEncoding = typeof chunk === 'string' && Buffer.isEncoding(encoding);
    this.#chunks.push(hasEncoding ? Buffer.from(chunk, encoding) : chunk);
    this.#size += chunk.length;
  }

  /** @param {Record<string, unknown>} headers */
  #setHeaders(headers) {
    for (const [name, value] of Object.entries(headers)) this.#response.setHeader(name, value);
  }
}

module.exports = { BODY_MAX, HeldResponse, STREAMED, addedHeaders, afterEnd };
