'use strict';
// Koa and keyed() give an exchange a stand-in for their request. The options of the application
// expect the real one, which the stand-in keeps in its member "asked".

/** @typedef {import('../exchange.js').Shared} Shared */

const CALLBACKS = /** @type {const} */ ([
  'action',
  'correlationId',
  'guest',
  'location',
  'principal',
  'tenant',
]);

/**
 * Returns a copy whose options call the functions of the application with those arguments.
 * @param {Shared} shared
 * @returns {Shared}
 */
function withOriginalRequest(shared) {
  const options = { ...shared.options };
  for (const name of CALLBACKS) {
    /** @type {import('../steps.js').AnyHandler} */
    const ask = ({ asked }) => Reflect.apply(shared.options[name], shared.options, asked);
    options[name] = ask;
  }
  return { ...shared, options };
}

module.exports = { withOriginalRequest };
