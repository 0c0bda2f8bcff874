'use strict';
// Passes the original request to option functions such as principal(). The Koa adapter and keyed()
// give Exchange a stand-in that looks like a request of Express. The stand-in keeps the arguments
// that the option functions expect in its member idempotencyOriginal.

/** @typedef {import('../exchange/exchange.js').Shared} Shared */

const CALLBACKS = /** @type {const} */ ([
  'action',
  'correlationId',
  'guest',
  'location',
  'principal',
  'tenant',
]);

/**
 * Returns a copy of `shared` whose option functions take a stand-in, and call the application's
 * functions with the original arguments.
 * @param {Shared} shared
 * @returns {Shared}
 */
function withOriginalRequest(shared) {
  const options = { ...shared.options };
  for (const name of CALLBACKS) {
    /** @type {import('../exchange/steps.js').AnyHandler} */
    const ask = ({ idempotencyOriginal: original }) =>
      Reflect.apply(shared.options[name], shared.options, original);
    options[name] = ask;
  }
  return { ...shared, options };
}

module.exports = { withOriginalRequest };
