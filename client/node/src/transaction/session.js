'use strict';
// The state of a request's connection while the handler uses it, including whether the handler's
// work can still commit.
const { asStatements } = require('./connection.js');
const { LocalState } = require('./local_state.js');

/** @typedef {import('../postgres/driver.js').Statement} Statement */

// After 64 savepoints that have written, other sessions of the server slow down.
const GUARDED_WRITES_MAX = 50;

// A savepoint that has written holds a lock on its own transaction id, until it ends.
// With Citus it gets no id. A lock on the table shows the write, but not which savepoint made it.
const COUNT_WRITERS = `SELECT count(*) FILTER (WHERE locktype = 'transactionid'),
    count(*) FILTER (WHERE mode = 'RowExclusiveLock'
      AND pg_catalog.to_regclass('pg_catalog.pg_dist_object') IS NOT NULL
      AND (SELECT relkind IN ('r', 'p') AND NOT starts_with(relname, 'idempotency_keys')
        FROM pg_catalog.pg_class WHERE oid = relation))
  FROM pg_catalog.pg_locks
  WHERE pid = pg_catalog.pg_backend_pid()`;

const OWN_COMMITS = 'With the rule atomic: false, a handler has no such limit.';

/**
 * The error for a handler that has met a limit of one transaction.
 * @param {string} reason
 * @param {ErrorOptions} [options]
 */
const limitError = (reason, options) =>
  new Error(`pg-idempotency: ${reason} ${OWN_COMMITS}`, options);

/** Why a request cannot have the effect that it would have without this package. */
const reasons = {
  lostWork:
    'a transaction of the handler has failed, and its rollback would undo a write from outside ' +
    'of it. Write before or after that transaction, or on its client.',
  overlap: 'two transactions of one request overlap. Run one after the other.',
  usedAfterRelease:
    'the handler has released a client in the middle of its transaction, which rolled that back, ' +
    'and has used the client again. Release it after COMMIT.',
  tooManyWrites:
    `a statement has failed after ${GUARDED_WRITES_MAX} writes, so this request cannot go on. ` +
    'Put the writes into a transaction.',
  unknownControl:
    'the handler controls its transaction in a way that cannot become a savepoint. ' +
    'Send plain BEGIN, COMMIT and ROLLBACK.',
  deferredBeside:
    'a deferred constraint has failed beside an open transaction of the handler, and either can ' +
    'be the cause. Write before or after that transaction, or on its client.',
  readOnlyBeside:
    'a write from outside of a read-only transaction of the handler had to run inside of it. ' +
    'Write before or after that transaction.',
  settingBeside:
    'SET LOCAL was sent from outside of an open transaction of the handler, whose end would undo ' +
    'it. Send it before that transaction, or on its client.',
  noSavepoint: 'a savepoint has failed, so this request cannot go on. Retry it.',
  unendedTransaction: 'the handler has responded, but did not end its transaction.',
  openCursor:
    'a cursor is open on the connection of this request. ' +
    'Close it first, or read it from the original pool.',
  unendedCursor:
    'the handler has responded, but did not end a cursor or a COPY. Wait for its end first.',
};

/**
 * A failed statement fails the whole transaction. Without this package a single statement fails
 * alone, so each gets a savepoint, which stays until the next command and shares its round trip.
 */
class StatementSavepoint {
  #connection;
  /**
   * The savepoint in front of the last single statement. The first statement of a keyed request
   * uses the savepoint of the operation, which is ready.
   * @type {'ready' | 'operation' | 'statement' | undefined}
   */
  #savepoint;
  #writes = 0;

  /** @param {import('./connection.js').Connection} connection */
  constructor(connection) {
    this.#connection = connection;
  }

  get isSet() {
    return this.#savepoint !== undefined;
  }

  /** Whether the last single statement has got a savepoint of its own. */
  get isOwn() {
    return this.#savepoint === 'statement';
  }

  /** After SAVEPOINT operation. */
  useOperation() {
    this.#savepoint = 'ready';
  }

  countWrite() {
    this.#writes++;
  }

  /**
   * The commands that go before a single statement.
   * @param {{ commands: string[], isRequired: boolean }} needs commands that go before the
   *   savepoint
   */
  enter({ commands, isRequired }) {
    if (this.#savepoint === 'ready' && commands.length === 0) {
      this.#savepoint = 'operation';
      return [];
    }
    const before = [...this.leave(), ...commands];
    if (this.#writes >= GUARDED_WRITES_MAX && !isRequired) return before;
    this.#savepoint = 'statement';
    return [...before, 'SAVEPOINT statement'];
  }

  /** The commands that end the savepoint, and undo its statement if that has failed. */
  leave() {
    const savepoint = this.#savepoint;
    this.#savepoint = undefined;
    const commands = [];
    if (savepoint && this.#connection.hasFailed) commands.push(`ROLLBACK TO ${savepoint}`);
    if (savepoint === 'statement') commands.push('RELEASE statement');
    return commands;
  }
}

class Session {
  /** @type {unknown} Why the work of the handler must not commit. No further statement runs. */
  failure;
  /** Whether the handler has met the failure. Then even its error response may be wrong. */
  isDoomed = false;
  /** Whether it has sent a notification, which is an effect that idempotency_close cannot see. */
  hasNotified = false;
  /** Whether it has taken an advisory lock of the session. */
  usesLocks = false;
  /** Whether it has written something that would be committed by now without this package. */
  hasCommittedWrite = false;
  /**
   * Settings changed outside of the handler's transactions. They must not affect our statements.
   */
  requestSettings = new LocalState();

  /** @param {import('./connection.js').Connection} connection */
  constructor(connection) {
    this.connection = connection;
    this.statementSavepoint = new StatementSavepoint(connection);
  }

  /** Whether a transaction of the handler has failed, and not only a single statement. */
  get isAborted() {
    return this.connection.hasFailed && !this.statementSavepoint.isSet;
  }

  /**
   * From now on, only an error response is possible.
   * @param {unknown} reason the message for a limit of one transaction, or an error
   */
  fail(reason) {
    this.failure ??= typeof reason === 'string' ? limitError(reason) : reason;
  }

  /**
   * Fails the request, even if the handler catches the error that this returns.
   * @param {unknown} reason the message for a limit of one transaction, or an error
   */
  doom(reason) {
    this.fail(reason);
    this.isDoomed = true;
    return this.failure;
  }

  /**
   * Dooms the request after an error of the server that would have had no such effect outside of
   * our transaction.
   * @param {any} error
   */
  doomAfter(error) {
    const limit = limitError(`${error.message}, because this request is one transaction.`, {
      cause: error,
    });
    return this.doom(Object.assign(limit, { code: error.code }));
  }

  /**
   * Asks the server whether the last statement has left the transaction as it should be.
   * @param {boolean} hasTransaction whether the handler has one, whose rollback would repair it
   */
  async check(hasTransaction) {
    const { connection } = this;
    if (!connection.isTaken || this.failure) return;
    if (!(await connection.settle())) this.doom(reasons.noSavepoint);
    else if (connection.isLost) return;
    else if (connection.hasEnded) this.doom(reasons.unknownControl);
    else if (this.isAborted && !hasTransaction) this.fail(reasons.tooManyWrites);
  }

  /** The statements that undo the last single statement if it has failed. */
  recovery() {
    return this.connection.hasFailed && !this.failure
      ? asStatements(this.statementSavepoint.leave())
      : [];
  }

  /**
   * Runs commands of ours. If one fails, nobody knows which savepoints exist.
   * @param {(string | Statement)[]} commands
   */
  async command(commands) {
    if (commands.length === 0) return [];
    const all = [...this.statementSavepoint.leave(), ...commands];
    try {
      return await this.connection.run(
        all.map((one) => (typeof one === 'string' ? { text: one } : one)),
      );
    } catch (/** @type {any} */ error) {
      // A savepoint cannot have the isolation level that the handler's BEGIN asks for.
      if (error.code === '25001') throw this.doomAfter(error);
      this.doom(error);
      throw error;
    }
  }

  /**
   * Runs commands that end a savepoint. Resolves with whether anything was written in there.
   * With Citus, an earlier write of the request counts too.
   * @param {string[]} commands
   */
  async endAndAsk(commands) {
    const rows = await this.command([COUNT_WRITERS, ...commands, COUNT_WRITERS]);
    const [before, tablesOfCitus] = rows[rows.length - commands.length - 2];
    const [after] = rows[rows.length - 1];
    return Number(after) < Number(before) || Number(tablesOfCitus) > 0;
  }

  /**
   * Work on another connection would not see the settings of open transactions, so this hides them.
   * @param {LocalState[]} others from the innermost transaction to the outermost one
   * @param {LocalState} settings of the new work. Restoring them brings the others back.
   */
  async hideSettings(others, settings) {
    for (const other of others) {
      await this.command([...settings.note(other.names), ...other.restore()]);
    }
  }
}

exports.Session = Session;
exports.limitError = limitError;
exports.reasons = reasons;
