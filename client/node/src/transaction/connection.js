'use strict';
// The database connection of a request, and what PostgreSQL reports about the state of its
// transaction.
const { LOST, TIMEOUT, isSqlstate } = require('../base/retry.js');
const { Driver, isDriverTimeout } = require('../postgres/driver.js');

/** @typedef {import('../postgres/driver.js').Statement} Statement */
/** @typedef {import('../postgres/driver.js').Query} Query */
/** @typedef {{ client: any, release: (discards: any) => void }} Loan */

// After these errors the server ends the session.
const ENDS_SESSION = /^(08006|57P|25P03|25P04)/;
const CONFLICT = '40001';

/** @param {string[]} commands */
const asStatements = (commands) => commands.map((text) => ({ text }));

class Connection {
  #take;
  #start;
  /** @type {{ driver: Driver, release: Loan['release'] } | undefined} */
  #loan;
  #status = 'T';
  #commands = 0;
  /**
   * After an error: the count of commands that the server should have reached before the query.
   * @type {number | undefined}
   */
  #unsettled;
  #hasSentCommit = false;

  /** The tag of the last statement that succeeded, such as INSERT 0 1. */
  lastCommand = '';
  /** @type {any} The last error of the server, until a statement succeeds. */
  error;
  /** @type {any} The error with which the session has ended. */
  loss;
  /** Whether the pool has to close it. */
  isSpoiled = false;
  /** @type {Set<string>} Those of all statements that have failed. */
  sqlstates = new Set();

  /**
   * @param {() => Promise<Loan>} take
   * @param {string} begin the statement that begins the transaction
   */
  constructor(take, begin) {
    this.#take = take;
    this.#start = [{ text: begin }];
  }

  get isTaken() {
    return this.#loan !== undefined;
  }

  get isLost() {
    return this.loss !== undefined;
  }

  /** Whether it was lost during COMMIT. */
  get isInDoubt() {
    return this.#hasSentCommit && this.isLost;
  }

  /** Whether the server refuses statements until a rollback. Call settle() first. */
  get hasFailed() {
    return this.#status === 'E';
  }

  /** Whether the server is outside of a transaction. Call settle() first. */
  get hasEnded() {
    return this.#status === 'I';
  }

  /** The SQLSTATE of the loss or of the last error. */
  get sqlstate() {
    if (this.isLost) return ENDS_SESSION.test(this.loss.code) ? String(this.loss.code) : LOST;
    return this.error?.isStale ? CONFLICT : /** @type {string | undefined} */ (this.error?.code);
  }

  get driver() {
    if (!this.#loan) throw new Error('pg-idempotency: this request has no connection');
    return this.#loan.driver;
  }

  /** @param {unknown} error */
  onLoss(error) {
    this.loss ??= error;
  }

  /** @param {any} error */
  onError(error) {
    if (error.code === '25P02') return; // it only says that there was another one
    this.error = error;
    this.sqlstates.add(error.code);
    if (ENDS_SESSION.test(error.code)) this.onLoss(error);
  }

  /** @param {string} tag */
  onCommand(tag) {
    this.lastCommand = tag;
    this.#commands++;
    if (!['SAVEPOINT', 'RELEASE', 'ROLLBACK'].includes(tag)) this.error = undefined;
  }

  /** @param {string} status */
  onReady(status) {
    this.#status = status;
  }

  /**
   * Runs statements of ours in one round trip. The first call begins the transaction.
   * @param {Statement[]} statements
   */
  async run(statements) {
    const start = this.isTaken ? [] : this.#start;
    try {
      if (!this.isTaken) this.#use(await this.#take());
      const rows = await this.driver.run([...start, ...statements]);
      return rows.slice(start.length);
    } catch (/** @type {any} */ error) {
      const isFromNetwork = !isSqlstate(error.code) && !(error instanceof TypeError);
      if (isFromNetwork) this.onLoss(error);
      if (this.isTaken) this.unsettle();
      throw error;
    }
  }

  /** @param {Statement[]} statements that go before COMMIT, in the same round trip */
  async commit(statements) {
    if (this.isLost) throw this.loss;
    this.#hasSentCommit = true;
    await this.run([...statements, { text: 'COMMIT' }]);
    if (this.lastCommand === 'ROLLBACK') {
      throw new Error(
        'pg-idempotency: a statement has failed, and PostgreSQL has rolled the transaction back',
      );
    }
  }

  /**
   * Runs a query of the handler between commands of ours, in as few round trips as it allows.
   * @param {string[]} before
   * @param {Query} query
   * @param {Statement} [after] only for a query that canLead()
   * @returns {Promise<any>}
   */
  async send(before, query, after) {
    const expected = this.#commands + before.length;
    try {
      if (before.length > 0 && this.driver.canFollow(query))
        return await this.#sendBetween(before, query, after);
      await this.sendCommands(before);
      return await (after
        ? this.#sendBetween([], query, after)
        : this.driver.client.query(...query));
    } catch (error) {
      this.#unsettled = expected;
      this.#examine(error);
      throw error;
    }
  }

  /**
   * Runs the commands that go before a query, in a round trip of their own.
   * @param {string[]} before
   */
  async sendCommands(before) {
    if (before.length === 0) return;
    const expected = this.#commands + before.length;
    try {
      await this.run(asStatements(before));
    } catch (error) {
      this.#unsettled = expected;
      throw error;
    }
  }

  /** Notes that a statement has failed. Its error arrives before the state of the transaction. */
  unsettle() {
    this.#unsettled = this.#commands;
  }

  /**
   * After an error, asks the server for the state of the transaction.
   * @returns {Promise<boolean>} false if a command before the query has not run
   */
  async settle() {
    const expected = this.#unsettled;
    if (expected === undefined || this.isLost) return true;
    this.#unsettled = undefined;
    try {
      await this.run([]);
      return this.#commands >= expected;
    } catch {
      return false;
    }
  }

  /**
   * Ends the request's use of the client.
   * @returns {Loan}
   */
  detach() {
    const { driver } = this;
    const release = this.#loan?.release;
    this.#loan = undefined;
    driver.detach();
    const isUseless = this.isLost || this.isSpoiled;
    return { client: driver.client, release: (discards) => release?.(discards || isUseless) };
  }

  /** @param {Loan} loan */
  #use({ client, release }) {
    try {
      this.#loan = { driver: Driver.of(client), release };
    } catch (error) {
      release(false);
      throw error;
    }
    // An earlier statement may have got no connection.
    this.loss = undefined;
    this.driver.attach(this);
  }

  /**
   * @param {string[]} before
   * @param {Query} query
   * @param {Statement} [after]
   */
  async #sendBetween(before, query, after) {
    const commands = { before, after: after ? [after.text] : [] };
    const { result, tag, error } = await this.driver.runBetween(query, commands);
    const hasQuerySucceeded = tag !== undefined;
    if (hasQuerySucceeded) this.lastCommand = tag;
    if (!error) return result;
    if (hasQuerySucceeded) after?.onError?.(error);
    throw error;
  }

  /** @param {any} error of a query of the handler */
  #examine(error) {
    if (isDriverTimeout(error)) this.sqlstates.add(TIMEOUT);
    // A table has changed under a prepared statement, which would fail on this connection for ever.
    if (error.code === '0A000' && error.routine === 'RevalidateCachedQuery') {
      error.isStale = true;
      this.sqlstates.add(CONFLICT);
      this.isSpoiled = true;
    }
  }
}

exports.Connection = Connection;
exports.asStatements = asStatements;
