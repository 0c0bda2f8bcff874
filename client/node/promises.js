// @ts-check
'use strict';
// Promises for callbacks and for time limits.

/** @typedef {{ promise: Promise<any>, resolve: (value?: any) => void, reject: (error: unknown) => void }} Resolvers */

/** Promise.withResolvers(), which Node has from version 22 on. */
function withResolvers() {
  const resolvers = /** @type {Resolvers} */ ({});
  resolvers.promise = new Promise((resolve, reject) => { Object.assign(resolvers, { resolve, reject }); });
  return resolvers;
}

/**
 * Resolves with false after some milliseconds, or earlier with the result of the event.
 * @param {number} milliseconds
 * @param {Promise<unknown>} event
 */
function within(milliseconds, event) {
  /** @type {NodeJS.Timeout} */
  let timer;
  return Promise.race([event, new Promise((resolve) => { timer = setTimeout(resolve, milliseconds, false); })]).finally(() => clearTimeout(timer));
}

module.exports = { withResolvers, within };
