'use strict';
// Promises for callbacks and for time limits.

/** @typedef {{ promise: Promise<boolean>, resolve: (value: boolean) => void }} Resolvers */

/** Promise.withResolvers(), which Node has from version 22 on. */
function withResolvers() {
  const resolvers = /** @type {Resolvers} */ ({});
  resolvers.promise = new Promise((resolve) => (resolvers.resolve = resolve));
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
  const end = new Promise((resolve) => (timer = setTimeout(resolve, milliseconds, false)));
  return Promise.race([event, end]).finally(() => clearTimeout(timer));
}

module.exports = { withResolvers, within };
