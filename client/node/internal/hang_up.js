'use strict';
// Lets a keyed handler run to its end after its client has hung up, so that the retry gets a response.

/** @typedef {import('../http/messages.js').NodeResponse} NodeResponse */

// A client with a key hangs up in order to retry, so its handler gets the time that a bank needs.
const PATIENCE_WITH_KEY = 300_000;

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
 * Gives a request a signal that does not fire if the client hangs up, because a keyed handler has to
 * run to its end. Returns the function that ends this, after which the signal follows the original.
 * @param {import('../http/messages.js').Request} request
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

module.exports = { PATIENCE_WITH_KEY, hideAbort, hideHangUp, whenAborted };
