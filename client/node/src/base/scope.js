'use strict';
// Keeps track of the request to which the running code belongs, across asynchronous calls.
const { AsyncLocalStorage, AsyncResource } = require('node:async_hooks');

/**
 * @typedef {object} Scope
 * @property {import('../index.js').Idempotency} [idempotency]
 * @property {import('../own_commits/attempt.js').Attempt} [attempt] if it has own commits and a key
 */

/** @type {AsyncLocalStorage<Scope | undefined>} */
const scope = new AsyncLocalStorage();

/** request.idempotency, for code that does not have the request. */
const current = () => scope.getStore()?.idempotency;

/**
 * Keeps a callback in the request of its caller. The driver would call it in the request that has
 * opened the socket. AsyncResource.bind() does the same, but takes four times as long.
 * @param {(...args: any[]) => unknown} callback
 */
function inThisRequest(callback) {
  const resource = new AsyncResource('pg-idempotency');
  /** @type {(this: unknown, ...args: any[]) => unknown} */
  return function (...args) {
    return resource.runInAsyncScope(callback, this, ...args);
  };
}

module.exports = { current, inThisRequest, scope };
