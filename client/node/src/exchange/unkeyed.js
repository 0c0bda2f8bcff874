'use strict';
// Runs a request without a key in a transaction, as the option transactionWithoutKey asks. The
// handler of such a request never runs twice.
const { refusalError } = require('./steps.js');
const { setPrincipal } = require('./store.js');
const { Transaction, current } = require('../transaction/transaction.js');
const {
  headersWithoutKey,
  problem,
  responseIfDoomed,
  warnOfUndoneCommit,
} = require('./responses.js');

/** @typedef {import('./exchange.js').Parts} Parts */
/** @typedef {import('./handler.js').Result} Result */
/** @typedef {import('../http/messages.js').Response} Response */

/** @param {Result} result */
const isSuccess = (result) =>
  result !== 'passed' && result.status < 400 && !result.followsException;

/**
 * Runs the handler. A handler in steps needs a key, so it is refused when it reaches them.
 * @param {Parts} parts
 * @param {Transaction} transaction
 * @param {string | undefined} principal
 */
async function run({ route, context, handler }, transaction, principal) {
  /** @type {Response | undefined} */
  let refusal;
  context.beginAttempt(transaction);
  context.beginSteps = async () => {
    if (principal === undefined)
      throw route.error('runs in steps, so principal() has to return the user.');
    refusal = problem(route, 'validation_failed');
    throw refusalError(refusal);
  };
  try {
    const result = await handler.respondIn(transaction);
    return refusal ?? result;
  } catch (error) {
    if (!refusal) throw error;
    return refusal;
  }
}

/**
 * Commits, unless the response is an error.
 * @param {Parts} parts
 * @param {string | undefined} principal
 * @returns {Promise<Result>}
 */
async function respondWithoutKey(parts, principal) {
  const { shared, route, context } = parts;
  const first = principal === undefined ? [] : [setPrincipal(principal)];
  const transaction = new Transaction(shared.database, first);
  const { connection, session } = transaction;
  /** @type {Result} */
  let result;
  let isCommitting = false;
  try {
    result = await run(parts, transaction, principal);
    if (session.isDoomed) result = responseIfDoomed(route, session.failure, result);
    isCommitting = isSuccess(result);
    if (isCommitting) await transaction.commit();
  } catch (error) {
    await transaction.end();
    transaction.fail();
    if (isCommitting || error === session.failure) route.logged(error);
    if (!connection.isInDoubt) {
      warnOfUndoneCommit(route, session);
      throw error;
    }
    // With a key the server knows whether it was committed. Without one, nobody does.
    route.report('in_doubt', { error });
    return problem(route, 'outcome_unknown', { error });
  }
  await transaction.end();
  transaction.resume();
  if (result === 'passed' || !isSuccess(result)) {
    warnOfUndoneCommit(route, session);
    return result;
  }
  current.run(transaction, () => context.hooks.run());
  return result.isStream ? result : { ...result, headers: headersWithoutKey(route, result) };
}

module.exports = { respondWithoutKey };
