'use strict';
// Guards the statements of a handler, so that they have the effect that they would have on
// connections of their own. If the effect would differ, the request fails.
const { canLead, isCursor, textOf } = require('../postgres/driver.js');
const { ALWAYS_NOTED, LocalState } = require('./local_state.js');
const { HOLD_LOCKS, outsideOfTransaction } = require('./savepoints.js');
const { reasons } = require('./session.js');
const {
  changesIn,
  maySetLocal,
  notifies,
  onlySets,
  releasesLock,
  statementsWithControl,
  takesLock,
} = require('../postgres/sql_text.js');

/** @typedef {import('../postgres/sql_text.js').Control} Control */
/** @typedef {import('../postgres/driver.js').Query} Query */
/** @typedef {{ text: string, query: Query, control?: Control }} Statement one of the handler */
/** @typedef {import('../postgres/driver.js').Statement} Check */
/** @typedef {(link: object, before: string[], query: Query, after?: Check) => Promise<any>} Send */

// The tag of a command that has changed at least one row.
const HAS_CHANGED_ROWS = /^(INSERT|UPDATE|DELETE|MERGE).* [1-9]/;
// The errors of a statement such as VACUUM, and of a procedure that commits.
const NEEDS_OWN_TRANSACTION = ['25001', '2D000'];

/** @param {Query} query */
function valuesOf([first, values = first?.values]) {
  return Array.isArray(values) ? values : [];
}

/**
 * A query as one statement. A text with several is split if one of them is transaction control.
 * @param {Query} query
 * @returns {Statement[]}
 */
function statementsOf(query) {
  const [first] = query;
  const text = textOf(query);
  const parts = statementsWithControl(text);
  if (parts.length === 0) return [{ text, query }];
  if (isCursor(first)) return [{ text, query, control: { command: 'unknown' } }];
  const isPrepared = Boolean(first.name) || valuesOf(query).length > 0;
  if (parts.length > 1 && isPrepared) return [{ text, query }]; // the server refuses that
  const config = typeof first === 'object' ? first : {};
  return parts.map((part) => ({ ...part, query: [{ ...config, text: part.text }] }));
}

class Guard {
  #session;
  #savepoints;
  #deferred;
  #send;
  /**
   * @type {Set<object>} The links that were released in a transaction, which we have rolled back.
   */
  #rolledBack = new Set();

  /**
   * @param {object} parts
   * @param {import('./session.js').Session} parts.session
   * @param {import('./savepoints.js').Savepoints} parts.savepoints
   * @param {import('./deferred.js').DeferredConstraints} parts.deferred
   * @param {Send} parts.send runs a query between commands of ours
   */
  constructor({ session, savepoints, deferred, send }) {
    this.#session = session;
    this.#savepoints = savepoints;
    this.#deferred = deferred;
    this.#send = send;
  }

  /** On an excluded route, the transaction of a step begins when the handler first needs it. */
  async begin() {
    const session = this.#session;
    try {
      await this.#deferred.ask();
    } catch (error) {
      // The handler could be without a connection without this package too.
      if (!session.connection.isTaken || session.connection.isLost) throw error;
      throw session.doom(error);
    }
  }

  /**
   * Runs the statements of one query, once the scheduler has given it the connection.
   * @param {object} link stands for the connection that the query would have without this package
   * @param {Statement[]} statements
   */
  run(link, statements) {
    return statements.length > 1
      ? this.#runText(link, statements)
      : this.#runOne(link, statements[0]);
  }

  /**
   * Rolls back the transaction that a link has left open at its release, if there is one.
   * @param {object} link
   */
  async rollBackReleased(link) {
    if (!this.#savepoints.isInTransaction(link)) return;
    await this.run(link, statementsOf(['ROLLBACK']));
    this.#rolledBack.add(link);
  }

  /**
   * As in PostgreSQL, the statements outside of BEGIN and COMMIT share an implicit transaction, and
   * the first error ends the text.
   * @param {object} link
   * @param {Statement[]} statements
   */
  async #runText(link, statements) {
    const results = [];
    let isImplicit = false;
    /** @param {Control['command']} command */
    const control = (command) =>
      this.#runOne(link, { text: command, query: [], control: { command } });
    try {
      for (const statement of statements) {
        if (statement.control?.name && isImplicit)
          throw outsideOfTransaction(statement.control.command);
        if (statement.control) {
          isImplicit = false;
        } else if (!this.#savepoints.isInTransaction(link)) {
          await control('BEGIN');
          isImplicit = true;
        }
        results.push(await this.#runOne(link, statement));
      }
      if (isImplicit) await control('COMMIT');
      return results;
    } catch (/** @type {any} */ error) {
      if (isImplicit) await control('ROLLBACK');
      // PostgreSQL would have found a syntax error before it ran any of the statements.
      if (error.code === '42601' && results.length > 0) this.#session.doomAfter(error);
      throw error;
    }
  }

  /**
   * @param {object} link
   * @param {Statement} statement
   */
  async #runOne(link, statement) {
    const session = this.#session;
    const savepoints = this.#savepoints;
    await savepoints.check();
    if (session.failure) return savepoints.refuse(link, statement.control);
    // The handler believes that its transaction is still open, as it would be in a pool.
    if (this.#rolledBack.delete(link) && statement.control?.command !== 'ROLLBACK')
      throw session.doom(reasons.usedAfterRelease);
    const { owner } = savepoints;
    if (savepoints.isInTransaction(link) && owner?.link !== link)
      throw session.doom(reasons.overlap);
    if (!session.connection.isTaken) await this.begin();
    if (statement.control) return savepoints.control(link, statement.control);
    session.usesLocks ||= takesLock(statement.text);
    session.hasNotified ||= notifies(statement.text);
    this.#deferred.note(statement.text);
    if (owner?.link === link) return this.#runInside(owner, statement);
    const setsForRequest =
      maySetLocal(statement.text, valuesOf(statement.query)) && onlySets(statement.text);
    if (setsForRequest) return this.#setForRequest(link, statement);
    if (!owner) return this.#runAlone(link, statement);
    return savepoints.setAsideFor(() => this.#runAlone(link, statement));
  }

  /**
   * A statement in a transaction of its link.
   * @param {import('./savepoints.js').Owner} owner
   * @param {Statement} statement
   */
  async #runInside(owner, { text, query }) {
    const session = this.#session;
    const { isAborted } = session;
    const changes = isAborted ? [] : changesIn(text, valuesOf(query));
    this.#savepoints.markUsed();
    if (notifies(text)) this.#savepoints.protectWorkOf(owner.link);
    await session.command(owner.settings.prepareFor(changes));
    const holdLocks = releasesLock(text) && !isAborted ? [HOLD_LOCKS] : [];
    try {
      const result = await this.#send(
        owner.link,
        [...session.statementSavepoint.leave(), ...holdLocks],
        query,
      );
      owner.settings.keepLasting(changes);
      if (HAS_CHANGED_ROWS.test(session.connection.lastCommand)) {
        owner.hasWritten = true;
        this.#savepoints.countWriters();
      }
      return result;
    } catch (/** @type {any} */ error) {
      // A savepoint cannot have an isolation level.
      throw error.code === '25001' ? session.doomAfter(error) : error;
    }
  }

  /**
   * SET LOCAL outside of a transaction of the handler would have no effect without this package.
   * Handlers use it to restrict their whole request, so it lasts until our last statements.
   * @param {object} link
   * @param {Statement} statement
   */
  async #setForRequest(link, statement) {
    const session = this.#session;
    // The end of that transaction would undo it.
    if (this.#savepoints.hasTransaction) throw session.doom(reasons.settingBeside);
    const { requestSettings } = session;
    const names = changesIn(statement.text, valuesOf(statement.query)).map(({ name }) => name);
    await session.command(requestSettings.note([...new Set([...ALWAYS_NOTED, ...names])]));
    return this.#runInSavepoint(link, statement);
  }

  /**
   * A single statement. Without this package it would be a transaction of its own.
   * @param {object} link
   * @param {Statement} statement
   */
  #runAlone(link, statement) {
    const changes = changesIn(statement.text, valuesOf(statement.query));
    const others = this.#savepoints.changedSettings;
    if (changes.length === 0 && others.length === 0) return this.#runInSavepoint(link, statement);
    return this.#runWithOwnSettings(link, statement, { changes, others });
  }

  /**
   * A single statement neither sees the local settings of others, nor leaves any of its own.
   * @param {object} link
   * @param {Statement} statement
   * @param {{ changes: import('../postgres/sql_text.js').Change[], others: LocalState[] }} facts
   */
  async #runWithOwnSettings(link, statement, { changes, others }) {
    const session = this.#session;
    const settings = new LocalState();
    await session.hideSettings(others, settings);
    await session.command(settings.prepareFor(changes));
    try {
      const result = await this.#runInSavepoint(link, statement);
      settings.keepLasting(changes);
      return result;
    } finally {
      await this.#savepoints.check();
      if (!session.failure) await session.command(settings.restore());
    }
  }

  /**
   * The handler can go on after the error of a single statement, as it can without this package.
   * @param {object} link
   * @param {Statement} statement
   */
  async #runInSavepoint(link, { text, query }) {
    const session = this.#session;
    const isBeside = this.#savepoints.owner !== undefined;
    const commands = releasesLock(text) ? [HOLD_LOCKS] : [];
    const check = isBeside ? undefined : this.#deferred.check;
    const isCheckedAtOnce = check && canLead(query);
    try {
      const result = await this.#send(
        link,
        session.statementSavepoint.enter({ commands, isRequired: isBeside }),
        query,
        isCheckedAtOnce ? check : undefined,
      );
      const tag = session.connection.lastCommand;
      if (!tag.startsWith('SELECT')) session.statementSavepoint.countWrite();
      const hasChangedRows = HAS_CHANGED_ROWS.test(tag);
      if (hasChangedRows) this.#savepoints.countWriters();
      if (check && !isCheckedAtOnce) await session.connection.run([check]);
      if (isBeside) await this.#endBeside(link, hasChangedRows || notifies(text));
      else this.#deferred.onCommit();
      session.hasCommittedWrite ||= hasChangedRows;
      return result;
    } catch (/** @type {any} */ error) {
      if (error.code === '25006' && isBeside) throw session.doom(reasons.readOnlyBeside);
      throw NEEDS_OWN_TRANSACTION.includes(error.code) ? session.doomAfter(error) : error;
    }
  }

  /**
   * Ends a single statement that could not wait for the open transaction of another link.
   * @param {object} link
   * @param {boolean} hasKnownEffect a SELECT can have one too, which only the server knows
   */
  async #endBeside(link, hasKnownEffect) {
    const session = this.#session;
    const hasEffect =
      hasKnownEffect || (await session.endAndAsk(session.statementSavepoint.leave()));
    if (hasEffect) await this.#savepoints.keepBeside(link);
  }
}

exports.Guard = Guard;
exports.statementsOf = statementsOf;
