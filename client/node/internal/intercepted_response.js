'use strict';
// What a handler sees of Node's ServerResponse while we hold its response back. HeldResponse and
// RecordedResponse share it, and differ in what they do with the body.
const { isUint8Array } = require('node:util/types');
const { scope } = require('../scope.js');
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

/** @typedef {import('../http/messages.js').NodeResponse} NodeResponse */
/** @typedef {import('../http/messages.js').Response} Response */
/**
 * @typedef {object} Listeners
 * @property {(error: unknown) => void} onBreak the application destroys a response before its end
 * @property {() => void} [onHangUp]
 */

const DESTROYED = 'pg-idempotency: the handler has closed its connection without a response.';

/**
 * Throws as Node does for a part of a body that it cannot send.
 * @param {unknown} chunk
 */
function checkChunk(chunk) {
  if (typeof chunk === 'string' || isUint8Array(chunk)) return;
  const error = new TypeError('A part of a response has to be a string, a Buffer or a Uint8Array.');
  throw Object.assign(error, { code: 'ERR_INVALID_ARG_TYPE' });
}

/**
 * Throws as Node does for a status that it cannot send. Node would do so only after the commit.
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
  /** @type {(() => void)[]} They undo what tells the handler that it has responded. */
  #progress = [];
  /** @type {import('node:http').OutgoingHttpHeaders | undefined} All headers, at the end. */
  #lastHeaders;
  /** @type {(() => unknown)[]} The calls of destroy() that wait until the response has left. */
  #delayed = [];

  hasHead = false;

  /**
   * @param {NodeResponse} response
   * @param {boolean} isKeyed without a key, the handler learns of a hang-up
   * @param {Listeners} listeners
   */
  constructor(response, isKeyed, { onBreak, onHangUp }) {
    this.#response = response;
    this.#before = { statusCode: response.statusCode, headers: response.getHeaders() };
    this.#onBreak = onBreak;
    this.#watchDestroy();
    if (isKeyed) this.#undoings.push(hideHangUp(response, onHangUp));
  }

  /** The headers that the handler has set so far. */
  get addedHeaders() {
    return addedHeaders(this.#response.getHeaders(), this.#before.headers);
  }

  /**
   * Takes the arguments of writeHead(), and sends nothing.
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

  /** Before a part of the body. Some middleware adds its headers in writeHead(). */
  beginHead() {
    if (!this.hasHead) this.#response.writeHead(this.#response.statusCode);
  }

  /** The handler has ended its response, and later changes of the headers do not count. */
  takeEnd() {
    this.#lastHeaders = this.#response.getHeaders();
    this.showHeadAsSent();
    this.#progress.push(pin(this.#response, { writableEnded: true }));
  }

  /** Lets the response say what has really been sent. */
  hideProgress() {
    for (const undo of this.#progress.splice(0)) undo();
  }

  /** Lets somebody else begin the response, with the headers that it has. */
  forgetHead() {
    this.hideProgress();
    this.hasHead = false;
  }

  /** Makes the response as it was before the handler. */
  reset() {
    const response = this.#response;
    this.forgetHead();
    this.#lastHeaders = undefined;
    replaceHeaders(response, this.#before.headers);
    response.statusCode = this.#before.statusCode;
    Reflect.deleteProperty(response, 'statusMessage');
  }

  /** From now on the response and its connection show the truth. */
  release() {
    this.hideProgress();
    for (const undo of this.#undoings.splice(0)) undo();
    for (const destroy of this.#delayed.splice(0)) process.nextTick(destroy);
  }

  /**
   * Sets the status and the headers that the client gets.
   * @param {Response} final
   */
  setHead({ status, headers, isOurs }) {
    const response = this.#response;
    if (this.#lastHeaders) replaceHeaders(response, this.#lastHeaders);
    response.statusCode = status;
    setHeaders(response, isOurs ? withEarlierCookies(headers, this.#before.headers) : headers);
  }

  /**
   * Sends a whole response, after release().
   * @param {Response} final
   * @param {NodeResponse['end']} end the method that the response had before we held it back
   */
  send(final, end) {
    const response = this.#response;
    const { body } = final;
    this.setHead(final);
    // The server may have written the body in another way, and a body in chunks has no length.
    const isChunked = response.hasHeader('Transfer-Encoding') || response.hasHeader('Trailer');
    if (isChunked) response.removeHeader('Content-Length');
    else if (body?.length) response.setHeader('Content-Length', Buffer.byteLength(body));
    end.call(response, keepFileName(response, body));
  }

  /**
   * If a handler throws after its head seems to be sent, Express destroys the socket. A timer that
   * destroys it is a time limit, which is like a hang-up, because the handler still runs.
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
    // Without us, a response that has ended would have left by now.
    if (this.#lastHeaders) {
      this.#delayed.push(destroy);
      return;
    }
    if (isOfHandler) this.#onBreak(error ?? new Error(DESTROYED));
    destroy();
  }
}

module.exports = { InterceptedResponse, checkChunk };
