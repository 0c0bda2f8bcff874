'use strict';
// Maps the transactions and savepoints of a handler to one stack of savepoints on the request's
// connection. A rollback may undo only the work of the client that sent it. If it would undo
// another client's work too, the request fails.
const { asStatements } = require('./connection.js');
const { ALWAYS_NOTED, LocalState } = require('./local_state.js');
const { reasons } = require('./session.js');

/** @typedef {import('../postgres/sql_text.js').Control} Control */
/** @typedef {import('../postgres/driver.js').Statement} Statement */
/**
 * An open transaction of the handler.
 * @typedef {object} Owner
 * @property {object} link the connection that it would have without this package
 * @property {LocalState} settings
 * @property {boolean} hasWritten
 * @property {Aside} aside the savepoints of others that come back when it ends
 */
/**
 * The start of such a transaction, or a savepoint in it.
 * @typedef {object} Level
 * @property {Owner} owner
 * @property {string} savepoint our name for it, so that the handler cannot name one of ours
 * @property {string} [name] the handler's name for a savepoint
 * @property {boolean} isUsed whether its owner has run a statement in it
 * @property {boolean} [hasOthersWork] whether a rollback would undo a write of another link
 * @property {number} [writersBefore] once it has written: how many savepoints had done so before it
 */
/** @typedef {{ levels: Level[], isAborted: boolean, error: unknown }} Aside */

/**
 * Takes each advisory lock of this session again, until the end of the transaction. A handler
 * releases one after its COMMIT, which is only a savepoint. The next holder would not see the rows.
 * A lock with an objsubid above 2 belongs to Citus.
 */
const HOLD_LOCKS = `DO $$ BEGIN
  PERFORM CASE
    WHEN objsubid = 1 AND is_shared THEN pg_try_advisory_xact_lock_shared(key)
    WHEN objsubid = 1 THEN pg_try_advisory_xact_lock(key)
    WHEN is_shared THEN pg_try_advisory_xact_lock_shared(classid::integer, objid::integer)
    ELSE pg_try_advisory_xact_lock(classid::integer, objid::integer)
  END
  FROM pg_catalog.pg_locks,
    LATERAL (SELECT mode = 'ShareLock', (classid::bigint << 32) | objid::bigint) AS l (is_shared, key)
  WHERE locktype = 'advisory' AND pid = pg_backend_pid() AND granted AND objsubid <= 2;
END $$`;

// The server caches the ids of 64 savepoints that have written, and two of those are ours.
const WRITERS_MAX = 62;

const FAIL_AGAIN = "SELECT 'pg-idempotency: this transaction of the handler had failed'::integer";

/**
 * The result that the driver has for transaction control.
 * @param {string} command
 */
const resultOf = (command) => ({ command, rowCount: null, oid: null, rows: [], fields: [] });

/** @param {string} command */
function outsideOfTransaction(command) {
  const error = new Error(`${command} can only be used in transaction blocks`);
  return Object.assign(error, { code: '25P01' });
}

class Savepoints {
  #session;
  #deferred;
  /** @type {Level[]} */
  #levels = [];
  /** @type {Set<Aside>} */
  #aside = new Set();
  #count = 0;
  /** The number of savepoints that have written, and were not rolled back. */
  #writers = 0;

  /** Whether there were too many of those, which slows down other sessions of the server. */
  hasOverflowed = false;

  /**
   * @param {import('./session.js').Session} session
   * @param {import('./deferred.js').DeferredConstraints} deferred
   */
  constructor(session, deferred) {
    this.#session = session;
    this.#deferred = deferred;
  }

  /** The transaction that began last. */
  get owner() {
    return this.#levels.at(-1)?.owner;
  }

  get hasTransaction() {
    return this.#levels.length > 0 || this.#aside.size > 0;
  }

  /** @param {object | undefined} link */
  isInTransaction(link) {
    const levels = [...this.#levels, ...[...this.#aside].flatMap((aside) => aside.levels)];
    return levels.some(({ owner }) => owner.link === link);
  }

  check() {
    return this.#session.check(this.owner !== undefined);
  }

  /** The owner runs a statement. */
  markUsed() {
    this.#levels[this.#levels.length - 1].isUsed = true;
  }

  /** A statement has changed rows, so each savepoint around it has got a transaction id. */
  countWriters() {
    for (const level of this.#levels) level.writersBefore ??= this.#writers++;
    if (this.#session.statementSavepoint.isOwn) this.#writers++;
    this.hasOverflowed ||= this.#writers > WRITERS_MAX;
  }

  /** @param {Level} level whose rollback frees its id, and those of the savepoints inside of it */
  #forgetWriters(level) {
    this.#writers = level.writersBefore ?? this.#writers;
    level.writersBefore = undefined;
  }

  /**
   * From now on, a rollback of any other link would lose work of this one.
   * @param {object} link
   */
  protectWorkOf(link) {
    for (const level of this.#levels) {
      if (level.owner.link !== link) level.hasOthersWork = true;
    }
  }

  /** The changed settings of the open transactions, from the innermost to the outermost. */
  get changedSettings() {
    const all = new Set(this.#levels.map(({ owner }) => owner.settings));
    return [...all].filter(({ hasChanged }) => hasChanged).reverse();
  }

  /**
   * Keeps a write that has ended inside of the open transaction of another link.
   * @param {object} link
   */
  async keepBeside(link) {
    this.protectWorkOf(link);
    const { check } = this.#deferred;
    if (!check) return;
    // PostgreSQL checks the rows of both together.
    await this.#session.connection.run([check]).catch(() => {
      throw this.#session.doom(reasons.deferredBeside);
    });
  }

  /**
   * Runs a single statement of another link.
   * @template Result
   * @param {() => Promise<Result>} work
   */
  async setAsideFor(work) {
    const aside = await this.#setAside();
    try {
      return await work();
    } finally {
      await this.#putBack(aside);
    }
  }

  /**
   * Runs transaction control of the handler.
   * @param {object} link
   * @param {Control} control
   */
  async control(link, { command, modes, name }) {
    if (command === 'unknown') throw this.#session.doom(reasons.unknownControl);
    const owner = this.owner?.link === link ? this.owner : undefined;
    if (name !== undefined) {
      if (!owner) throw outsideOfTransaction(command);
      await this.#savepoint(owner, command, name);
      return resultOf(command.split(' ')[0]);
    }
    if (command === 'BEGIN' && owner && this.#session.isAborted) {
      await this.#session.connection.send([], ['BEGIN']); // the server refuses it
    }
    // PostgreSQL only warns of a second BEGIN, and of an end without a transaction.
    if (command === 'BEGIN' && !owner) await this.#begin(link, modes);
    if (command === 'BEGIN' || !owner) return resultOf(command);
    const commits = command === 'COMMIT' && !this.#session.isAborted;
    const [level] = this.#levels.splice(this.#levels.findIndex((one) => one.owner === owner));
    try {
      await (commits ? this.#commit(level) : this.#abort(level));
    } finally {
      await this.#putBack(owner.aside);
    }
    return resultOf(commits ? 'COMMIT' : 'ROLLBACK');
  }

  /**
   * After a failure, everything will be rolled back. So a rollback is all that can succeed.
   * @param {object} link
   * @param {Control} [control]
   */
  refuse(link, control) {
    const command = control?.command;
    if (command === 'COMMIT' || command === 'ROLLBACK') {
      const isOfOthers = (/** @type {Level} */ { owner }) => owner.link !== link;
      this.#levels = this.#levels.filter(isOfOthers);
      for (const aside of this.#aside) aside.levels = aside.levels.filter(isOfOthers);
    }
    if (command === 'ROLLBACK' || command === 'ROLLBACK TO') return resultOf('ROLLBACK');
    throw this.#session.doom(this.#session.failure);
  }

  /**
   * Removes the innermost savepoints that have nothing to lose: they are empty, or have failed. The
   * work that runs before they come back is safe from their rollback.
   * @returns {Promise<Aside>}
   */
  async #setAside() {
    const levels = this.#levels;
    const { isAborted, connection } = this.#session;
    const isEmpty = (/** @type {Level} */ level) => !level.isUsed && !level.hasOthersWork;
    let index = isAborted ? levels.length - 1 : levels.length;
    if (levels[index]?.hasOthersWork) throw this.#session.doom(reasons.lostWork);
    while (index > 0 && isEmpty(levels[index - 1])) index--;
    const aside = { levels: levels.splice(index), isAborted, error: connection.error };
    if (aside.levels.length === 0) return aside;
    this.#aside.add(aside);
    for (const level of [...aside.levels].reverse()) this.#forgetWriters(level);
    const [{ savepoint }] = aside.levels;
    await this.#session.command([`ROLLBACK TO ${savepoint}`, `RELEASE ${savepoint}`]);
    return aside;
  }

  /** @param {Aside} aside */
  async #putBack(aside) {
    if (aside.levels.length === 0) return;
    const session = this.#session;
    await this.check();
    this.#aside.delete(aside);
    this.#levels.push(...aside.levels);
    if (session.failure) return;
    await session.command(aside.levels.map(({ savepoint }) => `SAVEPOINT ${savepoint}`));
    if (!aside.isAborted) return;
    await session.connection.run([{ text: FAIL_AGAIN }]).catch(() => {});
    session.connection.error = aside.error;
  }

  /**
   * @param {object} link
   * @param {string | undefined} modes such as READ ONLY
   */
  async #begin(link, modes) {
    const session = this.#session;
    const aside = await this.#setAside();
    const others = this.changedSettings;
    const { savepoint, commands } = this.#newSavepoint();
    // PostgreSQL refuses an isolation level that differs from that of the whole transaction.
    if (modes) commands.push(`SET TRANSACTION ${modes}`);
    const settings = new LocalState();
    await session.command([...commands, ...settings.note(ALWAYS_NOTED)]);
    await session.hideSettings(others, settings);
    const isUsed = Boolean(modes) || others.length > 0;
    this.#levels.push({ owner: { link, settings, hasWritten: false, aside }, savepoint, isUsed });
  }

  #newSavepoint() {
    const savepoint = `handler_${++this.#count}`;
    // A rollback would release a lock that we took in the savepoint.
    const holdLocks = this.#session.usesLocks ? [HOLD_LOCKS] : [];
    return { savepoint, commands: [...holdLocks, `SAVEPOINT ${savepoint}`] };
  }

  /** @param {Level} level the start of a transaction, which has left the stack */
  async #commit(level) {
    const session = this.#session;
    const { link, settings, hasWritten } = level.owner;
    const release = `RELEASE ${level.savepoint}`;
    if (this.owner) {
      await session.command(settings.restore());
      if (await session.endAndAsk([release])) await this.keepBeside(link);
    } else {
      await this.#checkAndRun(level, [...settings.restore(), { text: release }]);
      this.#deferred.onCommit();
    }
    session.hasCommittedWrite ||= hasWritten;
  }

  /**
   * Checks the deferred constraints, and ends a transaction in the same round trip. As a COMMIT
   * does, this rolls the transaction back if a constraint fails.
   * @param {Level} level
   * @param {Statement[]} ending
   */
  async #checkAndRun(level, ending) {
    const session = this.#session;
    const { check } = this.#deferred;
    if (!check) {
      await session.command(ending);
      return;
    }
    let hasCheckFailed = false;
    const onError = (/** @type {unknown} */ error) => {
      hasCheckFailed = true;
      check.onError?.(error);
    };
    const before = asStatements(session.statementSavepoint.leave());
    try {
      await session.connection.run([...before, { ...check, onError }, ...ending]);
    } catch (error) {
      if (!hasCheckFailed) session.doom(error); // nobody knows which savepoints exist
      await session.check(true);
      if (!session.failure) await this.#abort(level);
      throw error;
    }
  }

  /** @param {Level} level the start of a transaction, which has left the stack */
  #abort(level) {
    return this.#rollBack(level, [`RELEASE ${level.savepoint}`]);
  }

  /**
   * @param {Level} level
   * @param {string[]} following commands
   */
  async #rollBack(level, following) {
    if (level.hasOthersWork) this.#session.fail(reasons.lostWork);
    level.isUsed = false;
    this.#forgetWriters(level);
    await this.#session.command([`ROLLBACK TO ${level.savepoint}`, ...following]);
  }

  /**
   * SAVEPOINT, RELEASE or ROLLBACK TO.
   * @param {Owner} owner
   * @param {Control['command']} command
   * @param {string} name
   */
  async #savepoint(owner, command, name) {
    const session = this.#session;
    const levels = this.#levels;
    const index = levels.map((level) => level.owner === owner && level.name).lastIndexOf(name);
    const isUnknown = command !== 'SAVEPOINT' && index < 0;
    if (isUnknown || (command !== 'ROLLBACK TO' && session.isAborted)) {
      // The server refuses this. None of our names ends with a space.
      const text = `${command} "${name.replaceAll('"', '""')} "`;
      await session.connection.send(session.statementSavepoint.leave(), [text]);
    } else if (command === 'SAVEPOINT') {
      const { savepoint, commands } = this.#newSavepoint();
      await session.command(commands);
      levels.push({ owner, name, savepoint, isUsed: false });
    } else if (command === 'RELEASE') {
      const released = levels.splice(index);
      levels[index - 1].isUsed ||= released.some(({ isUsed }) => isUsed);
      await session.command([`RELEASE ${released[0].savepoint}`]);
    } else {
      levels.splice(index + 1);
      await this.#rollBack(levels[index], []);
    }
  }
}

exports.HOLD_LOCKS = HOLD_LOCKS;
exports.Savepoints = Savepoints;
exports.outsideOfTransaction = outsideOfTransaction;
