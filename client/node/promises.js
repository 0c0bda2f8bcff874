// @ts-check
'use strict';
// Promises for callbacks and for time limits.

/** @typedef {{ promise: Promise<any>, resolve: (value?: any) => void, reject: (error: unknown) => void }} Resolvers */

/**
 * @this {Resolvers}
 * @param {Resolvers['resolve']} resolve
 * @param {Resolvers['reject']} reject
 */
function keep(resolve, reject) {
  this.resolve = resolve;
  this.reject = reject;
}

/** Promise.withResolvers(), which Node has from version 22 on. */
function withResolvers() {
  const resolvers = /** @type {Resolvers} */ ({});
  resolvers.promise = new Promise(keep.bind(resolvers));
  return resolvers;
}

/**
 * Settles a promise with the arguments of a callback.
 * @param {Resolvers} resolvers
 * @param {unknown} error
 * @param {unknown} [result]
 */
function settle({ resolve, reject }, error, result) {
  if (error) reject(error);
  else resolve(result);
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

module.exports = { settle, withResolvers, within };
