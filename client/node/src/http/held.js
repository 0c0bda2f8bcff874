'use strict';
// Holds back the response of a handler until its transaction has committed. Express, NestJS and raw
// replies of Fastify respond by calling the methods of Node's ServerResponse.
const { current, isStale } = require('../transaction/transaction.js');
const { cookiesIn } = require('./headers.js');
const { InterceptedResponse, checkChunk } = require('./intercepted_response.js');
const { canBeTimeout, isTimeoutResponse } = require('./timeouts.js');

/** @typedef {import('./messages.js').Response} Response */
/** @typedef {import('./messages.js').NodeResponse} NodeResponse */
/**
 * @typedef {{ resolve: (response?: Response) => void, reject: (error: unknown) => void }} Settlers
 */

const BODY_MAX = 64 * 1024 * 1024;
/** The milliseconds for which a request with a key waits for the end of a stream. */
const STREAM_PATIENCE = 10_000;
const STREAMED =
  'pg-idempotency: this response is a stream, and retries could not get it. ' +
  'Give this route the rule atomic: false.';

/**
 * After the response was sent: anything else that is done to it has no effect, and is no error.
 * @param {NodeResponse} response
 */
function mute(response) {
  for (const name of ['setHeader', 'removeHeader', 'writeHead', 'flushHeaders', 'end']) {
    Object.assign(response, { [name]: () => response });
  }
  response.write = () => true;
}

/**
 * Calls a function when the handler has ended a response that is not held back. The event "finish"
 * does not come if the client has gone.
 * @param {NodeResponse} response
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
  #intercepted;
  /** @type {Settlers | undefined} */
  #settle;
  /**
   * The transaction of the handler, while it runs.
   * @type {import('../transaction/transaction.js').Transaction | undefined}
   */
  #transaction;
  /** @type {Response | undefined} That of a timeout that came before the handler could start. */
  #early;
  /** @type {NodeJS.Timeout | undefined} */
  #streamTimer;
  /** @type {(Buffer | string)[]} */
  #chunks = [];
  #size = 0;
  #hasEnded = false;
  #isTimeout = false;
  /** Whether it is a stream, which we do not collect any further. */
  #isRefused = false;
  #hasRefusedStream = false;
  #isReleased = false;

  /** @param {NodeResponse} response */
  constructor(response) {
    const { end, write, writeHead, flushHeaders } = response;
    this.#response = response;
    this.outerCookies = cookiesIn(response.getHeaders());
    this.#original = { end, write, writeHead, flushHeaders };
    this.#intercepted = new InterceptedResponse(response, {
      onBreak: (error) => this.#interrupt(error),
    });
    this.#hold();
  }

  /** Whether the handler has written something, but not all of it. */
  get hasBegun() {
    return this.#chunks.length > 0 && !this.#hasEnded;
  }

  /** Whether the handler has written its status and its headers. */
  get hasHead() {
    return this.#intercepted.hasHead;
  }

  /** The headers that the handler has set so far. */
  get addedHeaders() {
    return this.#intercepted.addedHeaders;
  }

  /** @type {import('./messages.js').Held['next']} */
  next(start) {
    if (this.#early) return Promise.resolve(this.#early);
    if (this.#hasEnded || this.#isRefused || this.#chunks.length > 0) this.reset();
    else this.#intercepted.forgetHead();
    this.#transaction = current.getStore();
    this.#stopStreamTimer();
    return new Promise((resolve, reject) => {
      this.#settle = { resolve, reject };
      start(resolve, reject);
    });
  }

  /** The handler has thrown, so the next response is its own, wherever the framework makes it. */
  expectErrorOfHandler() {
    this.#transaction = undefined;
    // The framework would end a response that has begun, which would commit it as a success.
    if (this.#intercepted.hasHead && !this.#hasEnded) this.reset();
  }

  reset() {
    this.#early = undefined;
    this.#hasEnded = false;
    this.#isTimeout = false;
    this.#isRefused = false;
    this.#chunks = [];
    this.#size = 0;
    this.#hold(); // middleware of the first response, such as a session, ends a response only once
    this.#intercepted.reset();
  }

  /** Lets others respond. */
  release() {
    this.#isReleased = true;
    this.#stopStreamTimer();
    this.#intercepted.release();
    Object.assign(this.#response, this.#original);
  }

  /** @param {Response} final */
  send(final) {
    this.release();
    this.#intercepted.send(final, this.#original.end);
    // The handler of a stream that has failed may go on.
    if (this.#hasRefusedStream) this.#response.write = () => false;
  }

  #hold() {
    const response = this.#response;
    response.write = this.#write.bind(this);
    response.end = this.#end.bind(this);
    response.writeHead = this.#writeHead.bind(this);
    response.flushHeaders = this.#flush.bind(this);
  }

  /**
   * The member headersSent stays false until the status decides about the commit. Otherwise an
   * error handler would just end the response, and we would commit half of the work as a success.
   * @param {number} status
   * @param {any[]} rest a reason, the headers, or both
   */
  #writeHead(status, ...rest) {
    const response = this.#response;
    if (this.#isReleased) return this.#original.writeHead.call(response, status, ...rest);
    if (this.#isRefused || isStale() || this.#hasEnded) return response;
    this.#isTimeout ||= isTimeoutResponse(this.#transaction, status);
    this.#intercepted.takeHead(status, rest);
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
    if (this.#isRefused || isStale() || this.#hasEnded) return !this.#hasRefusedStream;
    checkChunk(chunk);
    this.#intercepted.beginHead();
    // After the callback, the handler may fill its buffer again.
    this.#add(typeof chunk === 'string' ? chunk : Buffer.from(chunk), rest[0]);
    const callback = rest.find((argument) => typeof argument === 'function');
    if (callback) process.nextTick(callback);
    this.#intercepted.showHeadAsUnsent();
    // Parts are collected. Middleware such as a session may write the body in that way.
    if (this.#size > BODY_MAX || this.#hasEvents) this.#refuseStream();
    return !this.#isRefused;
  }

  /** The client should get what there is. */
  #flush() {
    if (this.#isReleased) this.#original.flushHeaders.call(this.#response);
    if (this.#isReleased || isStale()) return;
    this.#intercepted.beginHead();
    if (this.#hasEvents) {
      this.#refuseStream();
    } else if (!this.#hasEnded) {
      this.#streamTimer ??= setTimeout(() => this.#refuseStream(), STREAM_PATIENCE);
    }
  }

  #stopStreamTimer() {
    clearTimeout(this.#streamTimer);
    this.#streamTimer = undefined;
  }

  #refuseStream() {
    this.#isRefused = true;
    this.#hasRefusedStream = true;
    this.#interrupt(new Error(STREAMED));
  }

  /**
   * Fails the request while its handler runs.
   * @param {unknown} error
   */
  #interrupt(error) {
    if (this.#hasEnded) return;
    this.#transaction?.interrupt();
    this.#settle?.reject(error);
  }

  /** @param {any[]} args a chunk, an encoding and a callback, each of which can be missing */
  #end(...args) {
    const response = this.#response;
    if (this.#isReleased && !this.#hasEnded) return this.#original.end.apply(response, args);
    if (this.#isRefused || isStale() || this.#hasEnded) return response;
    const callback = args.find((argument) => typeof argument === 'function');
    const [chunk, encoding] = args.filter((argument) => typeof argument !== 'function');
    if (chunk) checkChunk(chunk);
    response.writeHead(response.statusCode); // some middleware adds its headers here
    if (chunk) this.#add(chunk, encoding);
    if (callback) response.once('finish', callback);
    this.#hasEnded = true;
    this.#stopStreamTimer();
    const body = this.#body;
    const { hasDeniedHead } = this.#intercepted; // takeEnd() reads headersSent too
    this.#intercepted.takeEnd();
    const given = { status: response.statusCode, headers: this.#intercepted.addedHeaders, body };
    if (this.#isTimeout) this.#transaction?.interrupt();
    if (this.#settle) this.#settle.resolve({ ...given, hasDeniedHead });
    else if (canBeTimeout(given.status)) this.#early = given;
    return response;
  }

  get #body() {
    const chunks = this.#chunks;
    return chunks.length > 1 ? Buffer.concat(chunks.map((chunk) => Buffer.from(chunk))) : chunks[0];
  }

  get #hasEvents() {
    return /event-stream/.test(String(this.#response.getHeader('Content-Type')));
  }

  /**
   * @param {Buffer | string} chunk
   * @param {any} encoding
   */
  #add(chunk, encoding) {
    const hasEncoding = typeof chunk === 'string' && Buffer.isEncoding(encoding);
    this.#chunks.push(hasEncoding ? Buffer.from(chunk, encoding) : chunk);
    this.#size += Buffer.byteLength(chunk);
  }
}

exports.BODY_MAX = BODY_MAX;
exports.HeldResponse = HeldResponse;
exports.STREAMED = STREAMED;
exports.STREAM_PATIENCE = STREAM_PATIENCE;
exports.afterEnd = afterEnd;
exports.mute = mute;
