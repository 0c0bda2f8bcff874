'use strict';
// Holds back the response of a handler until its transaction has committed. Express, NestJS and raw
// replies of Fastify respond by calling the methods of Node's ServerResponse.
const { current, isStale } = require('../transaction.js');
const { executionAsyncResource } = require('node:async_hooks');

/** @typedef {import('./messages.js').Response} Response */
/** @typedef {import('./messages.js').Headers} Headers */
/** @typedef {import('./messages.js').NodeResponse} NodeResponse */
/** @typedef {{ resolve: (response?: Response) => void, reject: (error: unknown) => void }} Settlers */

const BODY_MAX = 64 * 1024 * 1024;
/** The milliseconds for which a request with a key waits for the end of a stream. */
const STREAM_PATIENCE = 10_000;
// A client with a key hangs up in order to retry, so its handler gets the time that a bank needs.
const PATIENCE_WITH_KEY = 300_000;
// Without a key, a stream pauses after this size until the commit. It is above the high-water mark
// of a socket, so the event "drain" follows.
const PAUSE_SIZE = 1024 * 1024;
const STREAMED =
  'pg-idempotency: this response is a stream, and retries could not get it. ' +
  'Give this route the rule atomic: false, or the rule exclude.';

// After a timeout the handler still runs. Its key is free, so the retry would repeat all that it
// commits from then on. The next five functions tell the response of a timeout from the handler's.

/** Whether the caller is the callback of setTimeout() or setInterval(). */
const isInTimer = () => executionAsyncResource().constructor?.name === 'Timeout';

/**
 * An error handler may turn a timeout into any 5xx.
 * @param {number} status
 */
const canBeTimeout = (status) => status === 408 || status >= 500;

/**
 * Whether the caller responds for a handler. The timer of a middleware in front of the transaction
 * has another asynchronous context. That of a middleware inside of it responds from its callback.
 * @param {import('../transaction.js').Transaction | undefined} transaction that of the handler
 * @param {number} status
 */
function isTimeoutResponse(transaction, status) {
  return canBeTimeout(status) && (current.getStore() !== transaction || isInTimer());
}

/**
 * For an error that a middleware of Express passes to next(). A router hands it on in a later turn,
 * so its status has to count too.
 * @param {any} error
 */
function isTimeoutError(error) {
  return isInTimer() || [408, 503, 504].includes(error.status ?? error.statusCode);
}

/**
 * For the result of a function, which may have raced a timer. Only its status tells.
 * @param {any} result a Response or an error
 */
const isTimeoutResult = (result) => [408, 504].includes(result?.status);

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
 * The headers of a replay, whose cookies must not displace those that earlier middleware has set.
 * @param {Headers} headers
 * @param {Record<string, unknown>} before
 * @returns {Headers}
 */
function withEarlierCookies(headers, before) {
  const earlier = before['set-cookie'];
  if (!earlier || !headers['Set-Cookie']) return headers;
  return { ...headers, 'Set-Cookie': [earlier, headers['Set-Cookie']].flat().map(String) };
}

/**
 * @param {NodeResponse} response
 * @param {import('node:http').OutgoingHttpHeaders} headers
 */
function setHeaders(response, headers) {
  for (const [name, value] of Object.entries(headers))
    response.setHeader(name, /** @type {string | number | string[]} */ (value));
}

/**
 * Takes the arguments of writeHead(), and sends nothing.
 * @param {NodeResponse} response
 * @param {number} status
 * @param {any[]} rest a reason, the headers, or both
 */
function applyHead(response, status, rest) {
  const headers = rest.at(-1);
  response.statusCode = status;
  if (Array.isArray(headers)) {
    // A name can occur several times, as Set-Cookie does.
    const names = headers.filter((name, index) => index % 2 === 0);
    for (const name of names) response.removeHeader(name);
    for (const [index, name] of names.entries()) {
      const [earlier, value] = [response.getHeader(name), headers[2 * index + 1]];
      response.setHeader(name, earlier === undefined ? value : [earlier, value].flat());
    }
  } else if (typeof headers === 'object' && headers !== null) {
    setHeaders(response, headers);
  }
}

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

/**
 * Hides from the handler that its client has gone. pipe() and pipeline() would stop before the end
 * of the response, and the retry could not get it. Returns the function that ends this.
 * @param {NodeResponse} response
 * @param {() => void} onClose also called if the handler itself destroys the response
 */
function hideHangUp(response, onClose) {
  const { emit } = response;
  let isHiding = true;
  /** @type {object | undefined} The members from which streams learn that it has closed. */
  let hidden;
  response.emit = (/** @type {string} */ event, /** @type {unknown[]} */ ...args) => {
    if (event !== 'close' || !isHiding) return emit.call(response, event, ...args);
    hidden = { destroyed: response.destroyed, _closed: response._closed };
    Object.assign(response, { destroyed: false, _closed: false });
    onClose();
    return true;
  };
  return () => {
    isHiding = false;
    if (!hidden) return;
    Object.assign(response, hidden);
    process.nextTick(() => response.emit('close'));
  };
}

/**
 * Node reads a file name as UTF-8 if it knows the length of the body at that moment, which changes its
 * bytes. So this writes such a head before the body, with the length last. Returns the body to send.
 * @param {NodeResponse} response
 * @param {Buffer | string | undefined} body
 */
function keepFileName(response, body) {
  if (!body?.length) return undefined;
  if (!/[\x80-\xff]/.test(String(response.getHeader('Content-Disposition')))) return body;
  const length = response.getHeader('Content-Length');
  response.removeHeader('Content-Length');
  if (length) response.setHeader('Content-Length', length);
  response.writeHead(response.statusCode);
  return Buffer.from(body); // a string would make Node send the head as UTF-8
}

/**
 * Gives a request a signal that does not fire if the client hangs up, because a keyed handler has to
 * run to its end. Returns the function that ends this, after which the signal follows the original.
 * @param {import('./messages.js').Request} request
 * @param {boolean} hasOwnCommits then nothing else ends a handler that waits only for its signal
 * @returns {((hasGivenUp: boolean) => void) | undefined} nothing if the request has no signal
 */
function hideAbort(request, hasOwnCommits) {
  /** @type {any} */
  const owner = request.asked?.[0] ?? request;
  // In Express and Fastify, a signal that the application has put on the request is its own affair.
  if (!request.isWeb && Object.hasOwn(owner, 'signal')) return undefined;
  const original = owner.signal;
  if (typeof original?.addEventListener !== 'function') return undefined;

  const controller = new AbortController();
  Object.defineProperty(owner, 'signal', {
    value: controller.signal,
    writable: true,
    configurable: true,
  });
  const fire = () => controller.abort(original.reason);
  let isHiding = true;
  /** @type {NodeJS.Timeout | undefined} */
  let timer;
  whenAborted(original, () => {
    if (!isHiding) fire();
    else if (hasOwnCommits) timer = setTimeout(fire, PATIENCE_WITH_KEY).unref();
  });
  return (hasGivenUp) => {
    isHiding = false;
    clearTimeout(timer);
    if (hasGivenUp || original.aborted) fire();
  };
}

/**
 * @param {AbortSignal} signal
 * @param {() => void} call
 */
function whenAborted(signal, call) {
  if (signal.aborted) call();
  else signal.addEventListener('abort', call, { once: true });
}

class HeldResponse {
  #response;
  #original;
  #before;
  #isKeyed;
  /** @type {Settlers | undefined} */
  #settle;
  /** @type {import('../transaction.js').Transaction | undefined} That of a handler that runs. */
  #transaction;
  /** @type {Response | undefined} That of a timeout that came before the handler could start. */
  #early;
  /** @type {NodeJS.Timeout | undefined} */
  #streamTimer;
  #showHangUp;
  /** @type {(Buffer | string)[]} */
  #chunks = [];
  #size = 0;
  #hasEnded = false;
  #isTimeout = false;
  /** Whether it is a stream without a key, which goes on while its transaction commits. */
  #isFlowing = false;
  /** Whether it is a stream with a key, which we do not collect any further. */
  #isRefused = false;
  #hasRefusedStream = false;
  #isReleased = false;

  /**
   * @param {NodeResponse} response
   * @param {boolean} isKeyed without a key, a response may be a stream
   */
  constructor(response, isKeyed) {
    const { end, write, writeHead, flushHeaders } = response;
    this.#response = response;
    this.#isKeyed = isKeyed;
    this.#original = { end, write, writeHead, flushHeaders };
    this.#before = { statusCode: response.statusCode, headers: response.getHeaders() };
    if (isKeyed) this.#showHangUp = hideHangUp(response, () => this.#onClose());
    this.#hold();
  }

  /** Whether the handler has written something, but not all of it. */
  get hasBegun() {
    return this.#chunks.length > 0 && !this.#hasEnded;
  }

  /** @type {import('./messages.js').Held['next']} */
  next(start) {
    if (this.#early) return Promise.resolve(this.#early);
    if (this.#hasEnded || this.#isRefused || this.#chunks.length > 0) this.reset();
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
  }

  reset() {
    const response = this.#response;
    this.#early = undefined;
    this.#hasEnded = false;
    this.#isTimeout = false;
    this.#isRefused = false;
    this.#chunks = [];
    this.#size = 0;
    this.#hold(); // middleware of the first response, such as a session, ends a response only once
    for (const name of response.getHeaderNames()) response.removeHeader(name);
    setHeaders(response, this.#before.headers);
    response.statusCode = this.#before.statusCode;
  }

  /** Lets others respond. */
  release() {
    this.#isReleased = true;
    this.#stopStreamTimer();
    this.#showHangUp?.();
    Object.assign(this.#response, this.#original);
  }

  /**
   * Sends the response. If the handler has begun a stream, that goes on.
   * @param {Response} final
   */
  send({ status, headers, body, isStream, isOurs }) {
    const response = this.#response;
    response.statusCode = status;
    setHeaders(response, isOurs ? withEarlierCookies(headers, this.#before.headers) : headers);
    if (isStream) {
      this.#sendStream();
      return;
    }
    this.release();
    if (body?.length) response.setHeader('Content-Length', Buffer.byteLength(body));
    else response.removeHeader('Content-Length');
    response.end(keepFileName(response, body));
    // The handler of a stream that has failed may go on.
    if (this.#hasRefusedStream || this.#isFlowing) response.write = () => false;
  }

  /**
   * Middleware such as compression() has wrapped our methods, and needs its own for the rest. So
   * they all stay, and ours pass each call on.
   */
  #sendStream() {
    const response = this.#response;
    const { write, end, flushHeaders } = this.#original;
    const chunks = this.#chunks.splice(0);
    this.#isReleased = true;
    for (const chunk of chunks) write.call(response, chunk);
    if (this.#hasEnded) end.call(response);
    else if (chunks.length === 0) flushHeaders.call(response);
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
    if (this.#isReleased) return this.#original.writeHead.call(response, status, ...rest);
    this.#isTimeout ||= isTimeoutResponse(this.#transaction, status);
    applyHead(response, status, rest);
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
    if (this.#isRefused || this.#isStale || this.#hasEnded) return !this.#hasRefusedStream;
    // After the callback, the handler may fill its buffer again.
    this.#add(typeof chunk === 'string' ? chunk : Buffer.from(chunk), rest[0]);
    const callback = rest.find((argument) => typeof argument === 'function');
    if (callback) process.nextTick(callback);
    if (this.#isKeyed) {
      // Parts are collected. Middleware such as a session may write the body in that way.
      if (this.#size > BODY_MAX || this.#hasEvents) this.#refuseStream();
      return !this.#isRefused;
    }
    this.#flush();
    return this.#size < PAUSE_SIZE || Boolean(this.#transaction?.waitsForHandler);
  }

  /** The client should get what there is. */
  #flush() {
    if (this.#isReleased) this.#original.flushHeaders.call(this.#response);
    if (this.#isReleased || this.#isStale) return;
    if (!this.#isKeyed) {
      this.#isFlowing = true;
      this.#settle?.resolve({ status: this.#response.statusCode, headers: {}, isStream: true });
    } else if (this.#hasEvents) {
      this.#refuseStream();
    } else if (!this.#hasEnded) {
      this.#streamTimer ??= setTimeout(() => this.#refuseStream(), STREAM_PATIENCE);
    }
  }

  #stopStreamTimer() {
    clearTimeout(this.#streamTimer);
    this.#streamTimer = undefined;
  }

  #onClose() {
    const { errored } = this.#response;
    if (errored) this.#interrupt(errored); // the handler has destroyed it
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
    if (this.#isRefused || this.#isStale || this.#hasEnded) return response;
    const callback = args.find((argument) => typeof argument === 'function');
    const [chunk, encoding] = args.filter((argument) => typeof argument !== 'function');
    if (callback) response.once('finish', callback);
    if (chunk !== undefined && chunk !== null) this.#add(chunk, encoding);
    response.writeHead(response.statusCode); // some middleware adds its headers here
    this.#hasEnded = true;
    this.#stopStreamTimer();
    const body = this.#body;
    if (!this.#isFlowing && isETagOfExpress(response.getHeader('etag'), body))
      response.removeHeader('etag');
    const headers = addedHeaders(response.getHeaders(), this.#before.headers);
    const given = { status: response.statusCode, headers, body };
    if (this.#isTimeout && !this.#isFlowing) this.#transaction?.interrupt();
    if (this.#settle) this.#settle.resolve(given);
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
    this.#size += Buffer.byteLength(chunk);
  }
}

module.exports = {
  BODY_MAX,
  HeldResponse,
  PATIENCE_WITH_KEY,
  STREAMED,
  STREAM_PATIENCE,
  addedHeaders,
  afterEnd,
  applyHead,
  canBeTimeout,
  hideAbort,
  hideHangUp,
  isETagOfExpress,
  isInTimer,
  isTimeoutError,
  isTimeoutResponse,
  isTimeoutResult,
  keepFileName,
  mute,
  setHeaders,
  whenAborted,
  withEarlierCookies,
};
