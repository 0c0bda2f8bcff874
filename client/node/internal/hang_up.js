'use strict';
// Lets a keyed handler run to its end after its client has hung up, so that the retry
// gets a response.
//
// Whatever tells a handler of a hang-up has learnt of it from the connection: the request, the
// response, their signals, pipeline() and the package on-finished. So we postpone the events of the
// connection, and let it look open, until the handler has responded.
const { Duplex } = require('node:stream');
const { intercept, pin } = require('./overrides.js');

/** @typedef {import('../http/messages.js').NodeResponse} NodeResponse */
/** @typedef {import('../http/messages.js').Request} Request */
/** @typedef {import('../http/messages.js').Socket} Connection a socket, or a stream of HTTP/2 */

// A client with a key hangs up in order to retry, so its handler gets the time that a bank needs.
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
 * In HTTP/2 the stream is what a client closes, and the socket of a request is only a proxy for it.
 * @param {any} request of Node
 * @returns {Connection}
 */
const connectionOf = (request) =>
  request.httpVersionMajor === 2 ? request.stream : request.socket;

/**
 * Adapters for AWS Lambda and for tests have a plain object in place of a socket, or nothing.
 * No client can hang up there.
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

/** A connection that looks open. Several requests share it if their client pipelines them. */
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
      // Node itself relies on these members of a stream, so hideOnMessages() covers HTTP/2.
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
    if (this.#requests.delete(request) && this.#requests.size === 0) this.#show();
  }

  #show() {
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
    // A body that breaks off starts no handler, and we are waiting for its end ourselves.
    for (const request of this.#requests) if (!isWhole(request)) this.remove(request);
    return true;
  }
}

/**
 * Calls a function when the client has gone, even if that is hidden. Returns the function that ends
 * the watch.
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
 * Hides what does not follow from the events of the connection: the socket of HTTP/2, and a hang-up
 * that Node has reported before the request reached us. Returns the functions that end this.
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
 * Hides from the handler that its client has gone. Returns the function that ends this, and emits
 * the events that were postponed.
 * @param {NodeResponse} response
 * @param {() => void} [onHangUp] called at once if the client has gone already
 */
function hideHangUp(response, onHangUp = () => {}) {
  /** @type {any} */
  const request = response.req;
  const connection = connectionOf(request);
  if (!isReal(connection)) return () => {};
  // A socket forgets the address of its client when it closes, unless somebody has asked for it.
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
 * Gives a request a signal that does not fire if the client hangs up. The signal of a web Request
 * has no connection that we could hide. Returns the function that ends this, after which the signal
 * follows the original.
 * @param {Request} request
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
  // Fastify's handlerTimeout is the application's own time limit, and no hang-up.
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
