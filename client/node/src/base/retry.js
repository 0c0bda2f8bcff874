'use strict';
// Decides what follows an error of the database: another try, a 503 or a 500. All libraries share
// the test cases in tests/vectors/decisions.json.
const { setTimeout: sleep } = require('node:timers/promises');

/** @typedef {'again' | 'unavailable' | 'fail'} Decision */

const ATTEMPTS = 4;
const NO_CONNECTION = '08001';
const LOST = '08006';
const TIMEOUT = '57014';
const CAUSES_MAX = 10;

// Another transaction was in the way, or the session has ended. Our own statements can run again.
const AGAIN = /^(40001|40P01|55P03|08006|57P0[1-5])$/;
// A time limit, a lack of resources, or a server that is read-only. Only a later retry can help.
const UNAVAILABLE = /^(25P03|25P04|25006|IK001|08|53|57)/;

/** The database cannot serve this request now. The client gets a 503. */
class Unavailable extends Error {
  /** @param {{ cause?: unknown, isExhausted?: boolean }} facts */
  constructor({ cause, isExhausted = false }) {
    super('pg-idempotency: the database cannot serve this request now', { cause });
    this.isExhausted = isExhausted;
  }
}

/**
 * Node's own codes, such as EPIPE, begin with an E.
 * @param {unknown} code
 * @returns {code is string}
 */
const isSqlstate = (code) => typeof code === 'string' && /^[0-9A-DF-Z][0-9A-Z]{4}$/.test(code);

/**
 * The SQLSTATE of an error, also if an ORM or the handler has wrapped it.
 * @param {any} error
 */
function sqlstateOf(error) {
  let inner = error;
  for (let depth = 0; inner && depth < CAUSES_MAX; depth++) {
    // Prisma has codes of its own in the same form, and keeps the server's deeper inside.
    const code = inner.originalCode ?? inner.code;
    const wrapped = inner.meta?.driverAdapterError ?? inner.cause ?? inner.original;
    if (isSqlstate(code) && !inner.meta) return code;
    inner = wrapped;
  }
  return undefined;
}

/**
 * @param {string | undefined} sqlstate
 * @returns {Decision}
 */
function decide(sqlstate = '') {
  if (AGAIN.test(sqlstate)) return 'again';
  return UNAVAILABLE.test(sqlstate) ? 'unavailable' : 'fail';
}

/**
 * For an error of a statement of ours.
 * @param {any} error
 * @returns {Decision}
 */
function decideOn(error) {
  if (error instanceof Unavailable) return 'unavailable';
  // The server has lost a statement that we have prepared, and the next attempt prepares it again.
  if (error.isStale) return 'again';
  return decide(isSqlstate(error.code) ? error.code : undefined);
}

/**
 * Some ORMs hide the error of the database, so the last one on the connection counts too.
 * @param {unknown} error that has ended an attempt
 * @param {{ isLost: boolean, sqlstate: string | undefined }} connection
 */
function decideAfter(error, connection) {
  const decision = decide(connection.sqlstate);
  return connection.isLost || decision === 'again' ? decision : decide(sqlstateOf(error));
}

/**
 * A short random pause, so that two requests do not meet again.
 * @param {number} attempt the one that has failed
 */
const pauseAfter = (attempt) => sleep(Math.random() * 20 * attempt);

exports.ATTEMPTS = ATTEMPTS;
exports.LOST = LOST;
exports.NO_CONNECTION = NO_CONNECTION;
exports.TIMEOUT = TIMEOUT;
exports.Unavailable = Unavailable;
exports.decide = decide;
exports.decideAfter = decideAfter;
exports.decideOn = decideOn;
exports.isSqlstate = isSqlstate;
exports.pauseAfter = pauseAfter;
exports.sqlstateOf = sqlstateOf;
