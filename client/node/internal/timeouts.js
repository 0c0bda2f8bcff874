'use strict';
// Tells the response of a timeout from the handler's. After a timeout the handler still runs. Its
// key is free, so the retry would repeat all that it commits from then on.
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
 * A handler may have raced its work against a timer. Only the status shows that the work goes on.
 * @param {any} result a response or an error
 */
const isTimeoutResult = (result) => [408, 504].includes(result?.status);

/**
 * Whether the caller responds for a handler. The timer of a middleware in front of the transaction
 * has another asynchronous context. That of a middleware inside of it responds from its callback.
 * @param {import('../transaction.js').Transaction | undefined} transaction that of the handler
 * @param {number} status
 */
function isTimeoutResponse(transaction, status) {
  if (isTimeoutResult({ status })) return true;
  return canBeTimeout(status) && (current.getStore() !== transaction || isInTimer());
}

/**
 * For an error that a handler throws, or passes to next(). A promise or a router hands it on in a
 * later turn, so its status has to count too. Middleware such as connect-timeout uses a 503.
 * @param {any} error
 */
function isTimeoutError(error) {
  const status = error?.status ?? error?.statusCode;
  return isInTimer() || isTimeoutResult({ status }) || status === 503;
}

module.exports = { canBeTimeout, isInTimer, isTimeoutError, isTimeoutResponse, isTimeoutResult };
