// @ts-check
'use strict';
// Holds back the response of a handler until its transaction has committed. Express, NestJS and raw replies of Fastify respond by calling the methods of
// Node's ServerResponse.
const { isStale } = require('./transaction.js');

/**
 * A response that a handler gave. A stream has begun, and the rest of it follows.
 * @typedef {{ status: number, headers: Record<string, string | string[]>, body?: Buffer | string, isStream?: boolean }} Given
 * @typedef {{ status: number, headers?: Record<string, string | string[]>, body?: string | Buffer | null, isStream?: boolean }} Final
 */

const HELD = Symbol('pg-idempotency');
const BODY_MAX = 64 * 1024 * 1024;
const STREAMED = 'pg-idempotency: this response is a stream, and retries could not get it. Keep this route out of idempotency.';

/** They replace the methods of a response while it is held back. They are shared by all responses, because Node runs the same functions faster. */
const methods = {
  write(chunk, ...rest) { return this[HELD].write(chunk, ...rest); },
  end(...args) { return this[HELD].end(...args); },
  writeHead(status, ...more) { return this[HELD].writeHead(status, more.at(-1)); },
  flushHeaders() { this[HELD].flush(); },
};

/**
 * Whether an ETag is the weak one that Express makes of each body: its length and its SHA-1. The server may write the body in another way.
 * @param {unknown} etag
 * @param {Buffer | string} [body]
 */
function isETagOfExpress(etag, body = '') {
  const [, length] = /^W\/"([0-9a-f]+)-[A-Za-z0-9+/]{27}"$/.exec(String(etag)) ?? [];
  return parseInt(length, 16) === Buffer.byteLength(body);
}

/** Object.assign() takes several times as long. */
function setMethods(response, { write, end, writeHead, flushHeaders }) {
  response.write = write;
  response.end = end;
  response.writeHead = writeHead;
  response.flushHeaders = flushHeaders;
}

/** The headers that a handler has added to those that were there. The length is that of the final body. */
function addedHeaders(headers, before) {
  /** @type {Record<string, string | string[]>} */
  const added = {};
  for (const name in headers) {
    const value = headers[name];
    if (name === 'content-length' || (name in before && String(value) === String(before[name]))) continue;
    added[name] = Array.isArray(value) ? value.map(String) : String(value);
  }
  return added;
}

/**
 * Calls a function when the handler has ended a response that is not held back. The event "finish" does not come if the client has gone.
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
  #methods;
  #before;
  #isKeyed;
  #settle;
  /** @type {(Buffer | string)[]} */ #chunks = [];
  #size = 0;
  #isGiven = false;
  #isRefused = false;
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
    this.#methods = { end, write, writeHead, flushHeaders };
    this.#before = { statusCode: response.statusCode, headers: response.getHeaders() };
    response[HELD] = this;
    setMethods(response, methods);
  }

  /** Whether the handler has written something, but not all of it. */
  get hasBegun() { return this.#chunks.length > 0 && !this.#isGiven; }

  /**
   * Starts a handler, and resolves with the response that follows, or with nothing if the handler leaves it to others.
   * @param {(resolve: (given?: Given) => void, reject: (error: unknown) => void) => void} start
   * @returns {Promise<Given | undefined>}
   */
  next(start) {
    if (this.#isGiven || this.#chunks.length) this.reset();
    return new Promise((resolve, reject) => {
      this.#settle = { resolve, reject };
      start(resolve, reject);
    });
  }

  reset() {
    this.#isGiven = false;
    this.#chunks = [];
    this.#size = 0;
    const response = this.#response;
    setMethods(response, methods); // middleware of the first response, such as a session, ends a response only once
    for (const name of response.getHeaderNames()) response.removeHeader(name);
    this.#setHeaders(this.#before.headers);
    response.statusCode = this.#before.statusCode;
  }

  /** Lets others respond. */
  release() {
    this.#isReleased = true;
    setMethods(this.#response, this.#methods);
  }

  /**
   * Sends the response. If the handler has begun a stream, that goes on.
   * @param {Final} final
   */
  send({ status, headers = {}, body, isStream }) {
    const response = this.#response;
    this.release();
    response.statusCode = status;
    this.#setHeaders(headers);
    if (isStream) {
      for (const chunk of this.#chunks) response.write(chunk);
      if (this.#isGiven) response.end();
      else if (!this.#chunks.length) response.flushHeaders();
      return;
    }
    if (body?.length) response.setHeader('Content-Length', Buffer.byteLength(body));
    else response.removeHeader('Content-Length');
    response.end(body?.length ? body : undefined);
    if (this.#isRefused) response.write = () => true; // the handler may still write
  }

  /** After send(): what else somebody does to the response has no effect, and is no error. */
  mute() {
    const response = this.#response;
    const ignore = () => response;
    Object.assign(response, { setHeader: ignore, removeHeader: ignore, writeHead: ignore, flushHeaders: ignore, end: ignore, write: () => true });
  }

  writeHead(status, headers) {
    const response = this.#response;
    response.statusCode = status;
    if (Array.isArray(headers)) headers.forEach((name, i) => i % 2 || response.setHeader(name, headers[i + 1]));
    else if (headers instanceof Object) this.#setHeaders(headers);
    return response;
  }

  write(chunk, encoding, callback) {
    if (this.#isReleased) return this.#methods.write.call(this.#response, chunk, encoding, callback); // by middleware that has kept this method
    if (this.#isStale) return true;
    this.#add(chunk, encoding);
    const done = typeof encoding === 'function' ? encoding : callback;
    if (done) process.nextTick(done);
    // Middleware such as a session may write the body in parts.
    if (!this.#isKeyed || this.#size > BODY_MAX || /event-stream/.test(this.#response.getHeader('Content-Type'))) this.flush();
    return true;
  }

  /** The client should get what there is. */
  flush() {
    if (this.#isReleased) this.#methods.flushHeaders.call(this.#response);
    if (this.#isReleased || this.#isStale) return;
    if (this.#isKeyed) {
      this.#isRefused = true;
      this.#settle.reject(new Error(STREAMED));
    } else if (!this.#isStream) {
      this.#isStream = true;
      this.#settle.resolve({ status: this.#response.statusCode, headers: {}, isStream: true });
    }
  }

  end(...args) {
    const response = this.#response;
    if (this.#isReleased && !this.#isGiven) return this.#methods.end.apply(response, args);
    if (this.#isStale || this.#isGiven) return response;
    const callback = args.find((arg) => typeof arg === 'function');
    const [chunk, encoding] = callback ? args.filter((arg) => arg !== callback) : args;
    if (callback) response.once('finish', callback);
    if (chunk !== undefined && chunk !== null) this.#add(chunk, encoding);
    response.writeHead(response.statusCode); // some middleware adds its headers here
    this.#isGiven = true;
    const body = this.#chunks.length > 1 ? Buffer.concat(this.#chunks.map((part) => Buffer.from(part))) : this.#chunks[0];
    if (!this.#isStream && isETagOfExpress(response.getHeader('etag'), body)) response.removeHeader('etag');
    this.#settle.resolve({ status: response.statusCode, headers: addedHeaders(response.getHeaders(), this.#before.headers), body });
    return response;
  }

  /** Whether somebody responds for an attempt that was given up. A stream goes on while its transaction commits. */
  get #isStale() { return !this.#isStream && isStale(); }

  #add(chunk, encoding) {
    const isOther = typeof chunk === 'string' && typeof encoding === 'string' && !/^utf-?8$/i.test(encoding);
    this.#chunks.push(isOther ? Buffer.from(chunk, /** @type {BufferEncoding} */ (encoding)) : chunk);
    this.#size += chunk.length;
  }

  #setHeaders(headers) {
    for (const name of Object.keys(headers)) this.#response.setHeader(name, headers[name]);
  }
}

module.exports = { BODY_MAX, HeldResponse, addedHeaders, afterEnd, STREAMED };
