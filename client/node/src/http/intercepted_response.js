'use strict';
// Controls what a handler sees of Node's ServerResponse while we hold its response back.
// HeldResponse and RecordedResponse both use this class, and differ in what they do with the body.
const { isUint8Array } = require('node:util/types');
const { scope } = require('../base/scope.js');
const { hideHangUp } = require('./hang_up.js');
const {
  addedHeaders,
  applyHead,
  keepFileName,
  replaceHeaders,
  setHeaders,
  withEarlierCookies,
} = require('./headers.js');
const { intercept, pin } = require('./overrides.js');
const { isInTimer } = require('./timeouts.js');

/** @typedef {import('./messages.js').NodeResponse} NodeResponse */
/** @typedef {import('./messages.js').Response} Response */
/**
 * @typedef {object} Listeners
 * @property {(error: unknown) => void} onBreak called if the application destroys the response
 *   before its end
 * @property {() => void} [onHangUp]
 */

const DESTROYED = 'pg-idempotency: the handler has closed its connection without a response.';

/**
 * Throws the same error as Node if a chunk of the body has a type that Node cannot send.
 * @param {unknown} chunk
 */
function checkChunk(chunk) {
  if (typeof chunk === 'string' || isUint8Array(chunk)) return;
  const error = new TypeError('A part of a response has to be a string, a Buffer or a Uint8Array.');
  throw Object.assign(error, { code: 'ERR_INVALID_ARG_TYPE' });
}

/**
 * Throws the same error as Node for an invalid status. Node would notice only after the commit.
 * @param {number} status
 */
function checkStatus(status) {
  if (status >= 100 && status < 1000) return;
  const error = new RangeError(`Invalid status code: ${status}`);
  throw Object.assign(error, { code: 'ERR_HTTP_INVALID_STATUS_CODE' });
}

class InterceptedResponse {
  #response;
  #before;
  #onBreak;
  /** @type {(() => void)[]} */
  #undoings = [];
  /**
   * Functions that undo the faked values of headersSent and writableEnded.
   * @type {(() => void)[]}
   */
  #progress = [];
  /**
   * All headers at the time when the handler ended its response.
   * @type {import('node:http').OutgoingHttpHeaders | undefined}
   */
  #lastHeaders;
  /** @type {(() => unknown)[]} The calls of destroy() that wait until the response has left. */
  #delayed = [];

  hasHead = false;
  /** Whether headersSent was read as false although the handler had written a part of its body. */
  hasDeniedHead = false;

  /**
   * @param {NodeResponse} response
   * @param {Listeners} listeners
   */
  constructor(response, { onBreak, onHangUp }) {
    this.#response = response;
    this.#before = { statusCode: response.statusCode, headers: response.getHeaders() };
    this.#onBreak = onBreak;
    this.#watchDestroy();
    this.#undoings.push(hideHangUp(response, onHangUp));
  }

  /** The headers that the handler has set so far. */
  get addedHeaders() {
    return addedHeaders(this.#response.getHeaders(), this.#before.headers);
  }

  /**
   * Applies the arguments of writeHead() to the response, but sends nothing.
   * @param {number} status
   * @param {any[]} rest a reason, the headers, or both
   */
  takeHead(status, rest) {
    const response = this.#response;
    checkStatus(status);
    applyHead(response, status, rest);
    if (typeof rest[0] === 'string') response.statusMessage = rest[0];
    this.hasHead = true;
  }

  /** Tells the handler that it can no longer change its status and its headers. */
  showHeadAsSent() {
    const response = this.#response;
    if (!response.headersSent) this.#progress.push(pin(response, { headersSent: true }));
  }

  /** Keeps headersSent false after a part of the body, and notes whether anybody reads it. */
  showHeadAsUnsent() {
    if (this.#progress.length > 0) return;
    const onRead = () => (this.hasDeniedHead = true);
    this.#progress.push(pin(this.#response, { headersSent: false }, onRead));
  }

  /**
   * Calls writeHead() before the first chunk of the body, as Node does, because some middleware
   * adds its headers there.
   */
  beginHead() {
    if (!this.hasHead) this.#response.writeHead(this.#response.statusCode);
  }

  /** Notes that the handler has ended its response. Later changes of the headers do not count. */
  takeEnd() {
    this.#lastHeaders = this.#response.getHeaders();
    this.showHeadAsSent();
    this.#progress.push(pin(this.#response, { writableEnded: true }));
  }

  /** Stops faking headersSent and writableEnded, so that they show what has really been sent. */
  hideProgress() {
    for (const undo of this.#progress.splice(0).reverse()) undo();
  }

  /** Lets other code, such as an error handler, call writeHead() again. The headers stay set. */
  forgetHead() {
    this.hideProgress();
    this.hasHead = false;
    this.hasDeniedHead = false;
  }

  /** Restores the status and the headers that the response had before the handler ran. */
  reset() {
    const response = this.#response;
    this.forgetHead();
    this.#lastHeaders = undefined;
    replaceHeaders(response, this.#before.headers);
    response.statusCode = this.#before.statusCode;
    Reflect.deleteProperty(response, 'statusMessage');
  }

  /** Stops intercepting, so that the response and its connection show their real state again. */
  release() {
    this.hideProgress();
    for (const undo of this.#undoings.splice(0)) undo();
    for (const destroy of this.#delayed.splice(0)) process.nextTick(destroy);
  }

  /**
   * Sends a whole response, after release().
   * @param {Response} final
   * @param {NodeResponse['end']} end the method that the response had before we held it back
   */
  send(final, end) {
    const response = this.#response;
    const { status, headers, body, isOurs } = final;
    if (this.#lastHeaders) replaceHeaders(response, this.#lastHeaders);
    response.statusCode = status;
    setHeaders(response, isOurs ? withEarlierCookies(headers, this.#before.headers) : headers);
    // The body may be ours, so set its length again. A chunked body must not have a length.
    const isChunked = response.hasHeader('Transfer-Encoding') || response.hasHeader('Trailer');
    if (isChunked) response.removeHeader('Content-Length');
    else if (body?.length) response.setHeader('Content-Length', Buffer.byteLength(body));
    end.call(response, keepFileName(response, body));
  }

  /**
   * Intercepts destroy() of the response and its socket, to notice a handler that has failed. For
   * example, Express destroys the socket if a handler throws after the headers seem to be sent. A
   * call from a timer is a time limit instead, and counts as a hang-up, because the handler still
   * runs.
   */
  #watchDestroy() {
    const response = this.#response;
    const { socket, req } = response;
    const ofResponse = intercept(response, 'destroy', (destroy, error) => {
      this.#destroy(destroy, error, Boolean(error) || !isInTimer());
      return response;
    });
    this.#undoings.push(ofResponse);
    if (!socket || req.httpVersionMajor !== 1) return;
    const ofSocket = intercept(socket, 'destroy', (destroy, error) => {
      const isOfNetwork = error?.syscall !== undefined;
      if (isOfNetwork) destroy();
      else this.#destroy(destroy, error, scope.getStore() !== undefined && !isInTimer());
      return socket;
    });
    this.#undoings.push(ofSocket);
  }

  /**
   * @param {() => unknown} destroy
   * @param {unknown} error
   * @param {boolean} isOfHandler
   */
  #destroy(destroy, error, isOfHandler) {
    // The handler has ended its response, which would have been sent by now without this package.
    // So delay destroy() until we have sent the response.
    if (this.#lastHeaders) {
      this.#delayed.push(destroy);
      return;
    }
    if (isOfHandler) this.#onBreak(error ?? new Error(DESTROYED));
    destroy();
  }
}

exports.InterceptedResponse = InterceptedResponse;
exports.checkChunk = checkChunk;
