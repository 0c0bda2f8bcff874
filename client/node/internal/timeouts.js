'use strict';
// Tells the response of a timeout from the handler's. After a timeout the handler still runs. Its key
// is free, so the retry would repeat all that it commits from then on.
const { executionAsyncResource } = require('node:async_hooks');
const { current } = require('../transaction.js');

/** Whether the caller is the callback of setTimeout() or setInterval(). */
const isInTimer = () => executionAsyncResource().constructor?.name === 'Timeout';

/**
 * An error handler may turn a timeout into any 5xx.
 * @param {number} status
 */
const canBeTimeout = (status) => status === 408 || status >= 500;

/**
 * Whether the caller responds for a handler. The timer of a middleware in front of the transaction
 * has another asynchronous context. That of a middleware inside of it responds from its callback.
 * @param {import('../transaction.js').Transaction | undefined} transaction that of the handler
 * @param {number} status
 */
function isTimeoutResponse(transaction, status) {
  return canBeTimeout(status) && (current.getStore() !== transaction || isInTimer());
}

/**
 * For an error that a middleware of Express passes to next(). A router hands it on in a later turn,
 * so its status has to count too.
 * @param {any} error
 */
function isTimeoutError(error) {
  return isInTimer() || [408, 503, 504].includes(error.status ?? error.statusCode);
}

/**
 * For the result of a function, which may have raced a timer. Only its status tells.
 * @param {any} result a Response or an error
 */
const isTimeoutResult = (result) => [408, 504].includes(result?.status);

module.exports = { canBeTimeout, isInTimer, isTimeoutError, isTimeoutResponse, isTimeoutResult };
