'use strict';
// Distinguishes a response that a timeout sends from the handler's own response. After a timeout
// the handler still runs, but its key is free, so a retry would repeat whatever the handler commits
// from then on.
const { executionAsyncResource } = require('node:async_hooks');
const { current } = require('../transaction/transaction.js');

/** Whether the caller is the callback of setTimeout() or setInterval(). */
const isInTimer = () => executionAsyncResource().constructor?.name === 'Timeout';

/**
 * Whether a timeout could have caused this status. An error handler may turn it into any 5xx.
 * @param {number} status
 */
const canBeTimeout = (status) => status === 408 || status >= 500;

/**
 * Whether a handler's result reports a timeout. If the handler has raced its work against a timer,
 * the status 408 or 504 is the only sign that the work is still running.
 * @param {any} result a response or an error
 */
const isTimeoutResult = (result) => [408, 504].includes(result?.status);

/**
 * Whether the response that is being sent comes from a timeout, not from the handler. A timeout
 * middleware that runs before ours responds in another asynchronous context than the handler's. One
 * that runs after ours shares that context, but responds from a timer's callback.
 * @param {import('../transaction/transaction.js').Transaction | undefined} transaction
 *   the handler's transaction
 * @param {number} status
 */
function isTimeoutResponse(transaction, status) {
  if (isTimeoutResult({ status })) return true;
  return canBeTimeout(status) && (current.getStore() !== transaction || isInTimer());
}

/**
 * Whether an error that a handler throws, or passes to next(), comes from a timeout. A promise or a
 * router delivers the error after the timer's callback has returned, so we check the status too.
 * Middleware such as connect-timeout uses a 503.
 * @param {any} error
 */
function isTimeoutError(error) {
  const status = error?.status ?? error?.statusCode;
  return isInTimer() || isTimeoutResult({ status }) || status === 503;
}

module.exports = { canBeTimeout, isInTimer, isTimeoutError, isTimeoutResponse, isTimeoutResult };
