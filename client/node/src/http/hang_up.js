'use strict';
// Lets a keyed handler run to its end after its client has hung up, so that the retry
// gets a response.
//
// A handler can learn of a hang-up from the request, the response, their signals, pipeline() and
// the package on-finished. All of these rely on the connection. So we postpone the connection's
// events, and make it look open, until the handler has responded.
const { IncomingMessage } = require('node:http');
const { Duplex } = require('node:stream');
const { intercept, pin } = require('./overrides.js');

/** @typedef {import('./messages.js').NodeResponse} NodeResponse */
/** @typedef {import('./messages.js').Request} Request */
/** @typedef {import('./messages.js').Socket} Connection a socket, or a stream of HTTP/2 */

// How many milliseconds a handler gets to finish after its client has hung up. A client with a key
// hangs up in order to retry, so the limit allows for a slow service such as a bank.
const PATIENCE_WITH_KEY = 300_000;

const EVENTS_OF_SOCKET = ['end', 'error', 'close'];
// In a stream of HTTP/2, the event "end" only says that the body has arrived.
const EVENTS_OF_STREAM = ['aborted', 'error', 'close'];
const OPEN_SOCKET = {
  closed: false,
  destroyed: false,
  errored: null,
  readable: true,
  readableEnded: false,
  writable: true,
  writableEnded: false,
};

/** @type {WeakMap<Connection, HiddenConnection>} */
const hiddenConnections = new WeakMap();

/**
 * Returns what closes when the client hangs up: the socket in HTTP/1, and the stream in HTTP/2,
 * where request.socket is only a proxy for the stream.
 * @param {any} request of Node
 * @returns {Connection}
 */
const connectionOf = (request) =>
  request.httpVersionMajor === 2 ? request.stream : request.socket;

/**
 * Whether a client can hang up on this connection. Adapters for AWS Lambda and for tests have a
 * plain object in place of a socket, or nothing.
 * @param {unknown} connection
 * @returns {boolean}
 */
const isReal = (connection) => connection instanceof Duplex;

/**
 * Whether the whole body has arrived.
 * @param {any} request of Node
 */
function isWhole({ httpVersionMajor, complete, stream, headers }) {
  if (httpVersionMajor !== 2) return complete !== false;
  return stream.endAfterHeaders || stream.readableEnded || headers['content-length'] === '0';
}

/**
 * Makes a client's connection look open, and postpones its closing events. Several requests share
 * one instance if their client pipelines them.
 */
class HiddenConnection {
  #connection;
  /** @type {Set<object>} */
  #requests = new Set();
  /** @type {(() => unknown)[]} Each function emits an event. */
  #postponed = [];
  /** @type {Set<() => void>} */
  listeners = new Set();
  #undoings;
  isGone;

  /**
   * @param {any} connection
   * @param {boolean} isStream of HTTP/2
   */
  constructor(connection, isStream) {
    const events = isStream ? EVENTS_OF_STREAM : EVENTS_OF_SOCKET;
    this.#connection = connection;
    this.isGone = Boolean(connection.destroyed);
    this.#undoings = [
      intercept(connection, 'emit', (emit, event) =>
        events.includes(event) ? this.#postpone(emit) : emit(),
      ),
      // Node itself relies on an HTTP/2 stream's members, such as "destroyed", so we must not fake
      // them. hideOnMessages() gives the handler a proxy instead.
      pin(connection, isStream ? {} : OPEN_SOCKET),
    ];
    hiddenConnections.set(connection, this);
  }

  /** @param {object} request */
  add(request) {
    this.#requests.add(request);
  }

  /** @param {object} request */
  remove(request) {
    if (this.#requests.delete(request) && this.#requests.size === 0) this.#stopHiding();
  }

  #stopHiding() {
    hiddenConnections.delete(this.#connection);
    for (const undo of this.#undoings) undo();
    for (const emit of this.#postponed.splice(0)) emit();
  }

  /** @param {() => unknown} emit */
  #postpone(emit) {
    this.#postponed.push(emit);
    if (!this.isGone) {
      this.isGone = true;
      for (const listener of [...this.listeners]) listener();
    }
    // Do not hide the hang-up from a request with an incomplete body. Its handler has not started,
    // and our own code that reads the body has to learn that no more will come.
    for (const request of this.#requests) if (!isWhole(request)) this.remove(request);
    return true;
  }
}

/**
 * Calls a function when the client has gone, even if the hang-up is hidden from the handler.
 * Returns the function that stops watching.
 * @param {Request} request
 * @param {() => void} call
 */
function whenGone(request, call) {
  const connection = connectionOf(request.raw ?? request);
  if (!request.isWeb && !isReal(connection)) return () => {};
  const hidden = hiddenConnections.get(connection);
  if (hidden?.isGone ?? connection.destroyed) call();
  else if (hidden) hidden.listeners.add(call);
  else connection.once('close', call);
  return () => {
    hidden?.listeners.delete(call);
    connection.off('close', call);
  };
}

/**
 * Hides a hang-up on the request and the response themselves, where postponing events is not
 * enough: in HTTP/2, and if Node reported the hang-up before the request reached us. Returns the
 * functions that undo this.
 * @param {NodeResponse} response
 * @param {boolean} isGone already
 */
function hideOnMessages(response, isGone) {
  const { req: request } = response;
  const undoings = [];
  if (request.httpVersionMajor === 2) {
    const socket = new Proxy(request.socket, {
      get: (real, name) => Reflect.get(Object.hasOwn(OPEN_SOCKET, name) ? OPEN_SOCKET : real, name),
    });
    undoings.push(pin(request, { socket }), pin(response, { socket }));
  }
  if (isGone) {
    // Streams learn from the private member _closed that the response has closed.
    undoings.push(pin(request, { aborted: false }));
    undoings.push(pin(response, { destroyed: false, _closed: false }));
  }
  return undoings;
}

/**
 * Hides from the handler that its client has gone. Returns a function that stops hiding the
 * hang-up, and emits the postponed events.
 * @param {NodeResponse} response
 * @param {() => void} [onHangUp] called at once if the client has gone already
 */
function hideHangUp(response, onHangUp = () => {}) {
  /** @type {any} */
  const request = response.req;
  const connection = connectionOf(request);
  if (!isReal(connection)) return () => {};
  // Read remoteAddress now, so that Node caches it. A closed socket can no longer look it up.
  void request.socket.remoteAddress;
  const hidden =
    hiddenConnections.get(connection) ??
    new HiddenConnection(connection, request.httpVersionMajor === 2);
  hidden.add(request);
  const undoings = [...hideOnMessages(response, hidden.isGone), whenGone(request, onHangUp)];
  return () => {
    for (const undo of undoings.splice(0)) undo();
    hidden.remove(request);
  };
}

/**
 * Replaces request.signal with a signal that does not fire when the client hangs up. A web Request
 * needs this, because it has no connection that we could hide. Returns a function that makes the
 * new signal follow the original again, or fires it at once if we have given up on the handler.
 * @param {Request} request
 * @param {boolean} hasOwnCommits if true, the signal fires PATIENCE_WITH_KEY after a hang-up,
 *   because nothing else would end a handler that waits only for its signal
 * @returns {((hasGivenUp: boolean) => void) | undefined} nothing if the request has no signal
 */
function hideAbort(request, hasOwnCommits) {
  /** @type {any} */
  const owner = request.idempotencyOriginal?.[0] ?? request;
  // In Express and Fastify, leave a signal alone that the application itself has put on the
  // request.
  if (!request.isWeb && Object.hasOwn(owner, 'signal')) return undefined;
  // Node makes its signal by listening to the socket, which throws if the socket is not real.
  if (owner instanceof IncomingMessage && !isReal(owner.socket)) return undefined;
  const original = owner.signal;
  if (typeof original?.addEventListener !== 'function') return undefined;

  const controller = new AbortController();
  Object.defineProperty(owner, 'signal', {
    value: controller.signal,
    writable: true,
    configurable: true,
  });
  const fire = () => controller.abort(original.reason);
  // Fastify's handlerTimeout is the application's own time limit, not a hang-up, so pass it on.
  whenAborted(original, () => {
    if (original.reason?.code === 'FST_ERR_HANDLER_TIMEOUT') fire();
  });
  /** @type {NodeJS.Timeout | undefined} */
  let timer;
  const endWatch = whenGone(request, () => {
    if (hasOwnCommits) timer = setTimeout(fire, PATIENCE_WITH_KEY).unref();
  });
  return (hasGivenUp) => {
    endWatch();
    clearTimeout(timer);
    if (hasGivenUp) fire();
    else whenAborted(original, fire);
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

module.exports = { PATIENCE_WITH_KEY, connectionOf, hideAbort, hideHangUp, whenAborted, whenGone };
