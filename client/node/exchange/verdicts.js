'use strict';
// Errors and warnings about a handler that has run, with or without a key.
const { isPageWithForm } = require('./responses.js');

/** @typedef {import('./responses.js').Response} Response */
/** @typedef {import('./route.js').Route} Route */

/**
 * The handler has met an error that it would not get without this package. Only a 5xx is right then.
 * @param {Route} route
 * @param {unknown} doom that error
 * @param {Response | undefined} response
 */
function responseIfDoomed(route, doom, response) {
  route.logged(doom);
  if (response && response.status >= 500) return response;
  throw doom;
}

/**
 * After an error response. A count of failed logins is such a write.
 * @param {Route} route
 * @param {import('../transaction/session.js').Session} session
 */
function warnOfUndoneCommit(route, session) {
  if (!session.hasCommittedWrite || session.failure) return;
  route.warn(
    'has committed a write and then responded with an error, which rolls that write back too. ' +
      'If it has to stay, write it on another pool.',
  );
}

/**
 * The handler may have written on a connection that the key does not cover.
 * @param {Route} route
 * @param {import('../transaction.js').Transaction} transaction
 * @param {Response} response
 */
function warnIfIdle(route, transaction, response) {
  if (transaction.isUsed || response.status > 303 || isPageWithForm(response)) return;
  route.warn(
    'ran no statement in its transaction. If it writes to the database, use the pool that ' +
      'idempotency() returns, and AsyncResource.bind() for functions that a shared queue calls.',
  );
}

module.exports = { responseIfDoomed, warnIfIdle, warnOfUndoneCommit };
