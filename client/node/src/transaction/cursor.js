'use strict';
// Runs a cursor or a COPY of the handler, which occupies the request's connection until it ends.
const { failCursor, watchCursor } = require('../postgres/driver.js');
const { reasons } = require('./session.js');
const { within } = require('../base/waiting.js');

/** @typedef {import('../postgres/driver.js').Query} Query */
/**
 * @typedef {object} Surroundings
 * @property {() => boolean} isUnwanted whether the handler has released its client, or has failed
 * @property {() => boolean} hasResponded
 * @property {(makeError: () => unknown) => void} refuseWaiting rejects the queries behind it
 */

const SECOND = 1000;
const QUIET_SECONDS_MAX = 10;

/** @type {WeakSet<object>} */
const submitted = new WeakSet();

/**
 * Tells a cursor that it will not run. A cursor that has run gets its errors from the client.
 * @param {Query} query
 * @param {unknown} error
 */
function refuseCursor(query, error) {
  if (!submitted.has(query[0])) failCursor(query, error);
}

class RunningCursor {
  #session;
  #cursor;
  #end = Promise.withResolvers();
  /** Whether it has delivered the rows that the handler asked for, and has more. */
  #isSuspended = false;
  #quietSeconds = 0;
  /** @type {unknown} */
  #error;

  /**
   * @param {import('./session.js').Session} session
   * @param {Query} query
   */
  constructor(session, query) {
    this.#session = session;
    [this.#cursor] = query;
    watchCursor(this.#cursor, {
      onSuspended: (isSuspended) => (this.#isSuspended = isSuspended),
      onEnd: (error) => {
        this.#error ??= error;
        this.#end.resolve(true);
      },
    });
    session.connection.driver.client.query(...query);
    submitted.add(this.#cursor);
  }

  /**
   * Resolves when it has ended. If the handler may still want its rows, time can only fail the
   * request. It never cuts the rows short and commits.
   * @param {Surroundings} surroundings
   */
  async waitForEnd({ isUnwanted, hasResponded, refuseWaiting }) {
    const session = this.#session;
    while (!(await this.#endsBeforeSilence())) {
      if (isUnwanted()) {
        await this.#close();
      } else if (hasResponded() && this.#quietSeconds >= QUIET_SECONDS_MAX) {
        session.doom(reasons.unendedCursor);
        await this.#close();
      } else if (this.#isSuspended) {
        // It waits for the handler, which may wait for another query, for ever.
        refuseWaiting(() => session.doom(reasons.openCursor));
      }
    }
    if (!this.#error) return;
    session.connection.unsettle();
    throw this.#error;
  }

  /** Resolves with true when it has ended, or with false after a second without traffic. */
  async #endsBeforeSilence() {
    const { driver } = this.#session.connection;
    for (;;) {
      const { traffic } = driver;
      if (await within(SECOND, this.#end.promise)) return true;
      this.#quietSeconds = Object.is(traffic, driver.traffic) ? this.#quietSeconds + 1 : 0;
      if (this.#quietSeconds > 0) return false;
    }
  }

  async #close() {
    const { connection } = this.#session;
    this.#askToClose();
    const hasEnded = await this.#endsBeforeSilence();
    if (hasEnded && !this.#error) return;
    const error = this.#session.doom(reasons.unendedCursor);
    if (hasEnded) return;
    connection.onLoss(error); // it would not take another statement
    connection.driver.destroy();
    throw error;
  }

  #askToClose() {
    const cursor = this.#cursor;
    if (!cursor.close) {
      cursor.destroy?.();
      return;
    }
    cursor.close();
    // The handler would take an empty result for the end of the rows.
    const error = new Error(
      'pg-idempotency: this cursor was closed at the end of its request. If it has to outlive ' +
        'the response, give the route the rule atomic: false.',
    );
    /** @type {(rows: number, callback?: (error: Error) => void) => unknown} */
    cursor.read = (rows, callback) =>
      callback ? process.nextTick(callback, error) : Promise.reject(error);
  }
}

exports.RunningCursor = RunningCursor;
exports.refuseCursor = refuseCursor;
