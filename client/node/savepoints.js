// @ts-check
'use strict';
// Runs the statements of a handler so that they have the effect that they would have on connections
// of their own. Its transactions become savepoints. If the effect would differ, the request fails.
const { HOLD_LOCKS, releasesLock, takesLock } = require('./locks.js');

/** @typedef {import('./control.js').Control} Control */
/**
 * A statement of the handler. send() runs it after some commands of ours.
 * @typedef {{ text: string, control?: Control, send: (before: string[]) => Promise<any> }} Statement
 */
/**
 * An open transaction of the handler, or a savepoint in one.
 * @typedef {object} Level
 * @property {object} link its owner
 * @property {string} savepoint our name for it, so that the handler cannot name one of ours
 * @property {string} [name] the handler's name for a savepoint
 * @property {boolean} [isUsed] whether its owner has run a statement in it
 * @property {boolean} [hasOthersWork] whether a rollback would undo a write of another link
 */

// After 64 savepoints that have written, other sessions of the server slow down.
const SAVEPOINTS_MAX = 50;
// A savepoint that has written holds a lock on its own transaction id, until it ends.
const COUNT_WRITERS = `SELECT count(*) FROM pg_catalog.pg_locks
  WHERE locktype = 'transactionid' AND pid = pg_backend_pid()`;
// A notification is an effect, but it needs no transaction id before the commit.
const NOTIFIES = /(^|;)\s*notify\b|\bpg_notify\b/i;
const FAIL_AGAIN = "SELECT 'pg-idempotency: this transaction of the handler had failed'::integer";

const LOST_WORK =
  'a transaction of the handler has failed, and its rollback would undo a write from outside of ' +
  'it. Write before or after that transaction, or on its client.';
const OVERLAP = 'two transactions of one request overlap. Run one after the other.';
const TOO_MANY_WRITES =
  `a statement has failed after ${SAVEPOINTS_MAX} writes, so this request cannot go on. ` +
  'Put the writes into a transaction.';
const UNKNOWN_CONTROL =
  'the handler controls its transaction in a way that cannot become a savepoint. ' +
  'Send plain BEGIN, COMMIT and ROLLBACK, or keep this route out of idempotency.';
const NO_SAVEPOINT = 'a savepoint has failed, so this request cannot go on. Retry it.';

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
  #connection;
  /** @type {Level[]} */
  #levels = [];
  /** @type {Level[]} */
  #aside = [];
  #count = 0;
  /**
   * The savepoint in front of the last single statement, so that the handler can catch its error.
   * The first statement of a keyed request uses the savepoint of the operation, which is ready.
   * @type {'ready' | 'operation' | 'statement' | undefined}
   */
  #guard;
  #writes = 0;

  /**
   * Why the work of the handler must not be committed. No further statement runs.
   * @type {unknown}
   */
  failure;
  /** Whether the handler has met the failure. Then even its error response may be wrong. */
  isDoomed = false;
  hasNotified = false;
  usesLocks = false;

  /** @param {import('./connection.js').Connection} connection */
  constructor(connection) {
    this.#connection = connection;
  }

  /** The link whose transaction began last. */
  get owner() {
    return this.#levels.at(-1)?.link;
  }

  get hasTransaction() {
    return this.#levels.length > 0 || this.#aside.length > 0;
  }

  /** @param {object | undefined} link */
  isInTransaction(link) {
    return this.#levels.some((level) => level.link === link);
  }

  /** After SAVEPOINT operation. */
  useOperationAsGuard() {
    this.#guard = 'ready';
  }

  /**
   * Fails the request, even if the handler catches the error that this returns.
   * @param {unknown} reason a message or an error
   */
  doom(reason) {
    this.#fail(reason);
    this.isDoomed = true;
    return this.failure;
  }

  /** Asks the server whether the last statement has left the transaction as it should be. */
  async check() {
    const connection = this.#connection;
    if (!connection.isTaken || this.failure) return;
    if (!(await connection.settle())) this.doom(NO_SAVEPOINT);
    else if (connection.isLost) return;
    else if (connection.hasEnded) this.doom(UNKNOWN_CONTROL);
    else if (connection.hasFailed && !this.#guard && !this.owner) this.#fail(TOO_MANY_WRITES);
  }

  /** The commands that undo the last single statement if it has failed. */
  recovery() {
    return this.#connection.hasFailed && !this.failure ? this.#leaveGuard() : [];
  }

  /**
   * Runs a statement of a link, in its turn.
   * @param {object} link
   * @param {Statement} statement
   */
  async run(link, statement) {
    await this.check();
    if (this.failure) return this.#refuse(link, statement.control);
    if (this.isInTransaction(link) && this.owner !== link) throw this.doom(OVERLAP);
    if (!this.#connection.isTaken) await this.#connection.run([]);
    if (statement.control) return this.#control(link, statement.control);
    this.usesLocks ||= takesLock(statement.text);
    this.hasNotified ||= NOTIFIES.test(statement.text);
    if (this.owner === link) return this.#inside(link, statement);
    return this.owner ? this.#beside(link, statement) : this.#alone(statement);
  }

  /**
   * Runs the statements of one text. As in PostgreSQL, those outside of BEGIN and COMMIT share an
   * implicit transaction, and the first error ends the text.
   * @param {object} link
   * @param {Statement[]} statements
   */
  async runAll(link, statements) {
    const results = [];
    let isImplicit = false;
    /** @param {Control['command']} command */
    const control = (command) => this.run(link, { ...statements[0], control: { command } });
    try {
      for (const statement of statements) {
        if (statement.control?.name && isImplicit) {
          throw outsideOfTransaction(statement.control.command);
        }
        if (statement.control) {
          isImplicit = false;
        } else if (!this.isInTransaction(link)) {
          await control('BEGIN');
          isImplicit = true;
        }
        results.push(await this.run(link, statement));
      }
      if (isImplicit) await control('COMMIT');
      return results;
    } catch (/** @type {any} */ error) {
      if (isImplicit) await control('ROLLBACK');
      // PostgreSQL would have found a syntax error before it ran any of the statements.
      if (error.code === '42601' && results.length > 0) this.doom(error);
      throw error;
    }
  }

  /**
   * Runs a command that ends a savepoint. Resolves with whether anything was written in there.
   * @param {string} command
   */
  async endAndAsk(command) {
    const rows = await this.#command([COUNT_WRITERS, command, COUNT_WRITERS]);
    const [[before], , [after]] = rows.slice(-3);
    return Number(after) < Number(before);
  }

  /** @param {unknown} reason */
  #fail(reason) {
    this.failure ??= typeof reason === 'string' ? new Error(`pg-idempotency: ${reason}`) : reason;
  }

  /**
   * After a failure, everything will be rolled back. So a rollback is all that can succeed.
   * @param {object} link
   * @param {Control} [control]
   */
  #refuse(link, control) {
    const command = control?.command;
    if (command === 'COMMIT' || command === 'ROLLBACK') {
      this.#levels = this.#levels.filter((level) => level.link !== link);
    }
    if (command === 'ROLLBACK' || command === 'ROLLBACK TO') return resultOf('ROLLBACK');
    throw this.doom(this.failure);
  }

  /** Whether the transaction that began last has failed, and not only a single statement. */
  get #hasOwnerFailed() {
    return this.#connection.hasFailed && !this.#guard;
  }

  /** The commands that end the savepoint of the last single statement. */
  #leaveGuard() {
    const guard = this.#guard;
    this.#guard = undefined;
    const commands = [];
    if (guard && this.#connection.hasFailed) commands.push(`ROLLBACK TO ${guard}`);
    if (guard === 'statement') commands.push('RELEASE statement');
    return commands;
  }

  /**
   * The commands that go before a statement.
   * @param {string} text
   */
  #commandsBefore(text) {
    const holdsLocks = releasesLock(text) && !this.#hasOwnerFailed;
    return [...this.#leaveGuard(), ...(holdsLocks ? [HOLD_LOCKS] : [])];
  }

  /**
   * Runs commands of ours. If one fails, nobody knows which savepoints exist.
   * @param {string[]} commands
   */
  async #command(commands) {
    try {
      return await this.#connection.run([...this.#leaveGuard(), ...commands].map((text) => [text]));
    } catch (error) {
      this.doom(error);
      throw error;
    }
  }

  /**
   * A statement in a transaction of its link.
   * @param {object} link
   * @param {Statement} statement
   */
  async #inside(link, { text, send }) {
    this.#levels[this.#levels.length - 1].isUsed = true;
    if (NOTIFIES.test(text)) this.#protectWorkOf(link);
    try {
      return await send(this.#commandsBefore(text));
    } catch (/** @type {any} */ error) {
      if (error.code === '25001') this.doom(error); // a savepoint cannot have an isolation level
      throw error;
    }
  }

  /**
   * A single statement. The handler can go on after its error, as it can without this package.
   * @param {Statement} statement
   */
  async #alone({ text, send }) {
    const isReady = this.#guard === 'ready';
    const before = this.#commandsBefore(text);
    if (isReady) {
      this.#guard = 'operation';
    } else if (this.#writes < SAVEPOINTS_MAX || this.owner) {
      this.#guard = 'statement';
      before.push('SAVEPOINT statement');
    }
    try {
      const result = await send(before);
      if (!this.#connection.lastCommand.startsWith('SELECT')) this.#writes++;
      return result;
    } catch (/** @type {any} */ error) {
      if (error.code === '2D000') this.doom(error); // a procedure has tried to commit
      throw error;
    }
  }

  /**
   * A single statement that cannot wait for the open transaction of another link.
   * @param {object} link
   * @param {Statement} statement
   */
  async #beside(link, statement) {
    const hasFailed = this.#hasOwnerFailed;
    const { error } = this.#connection;
    await this.#setAside(hasFailed);
    try {
      const result = await this.#alone(statement);
      if (this.owner && (await this.#hasWritten(statement))) this.#protectWorkOf(link);
      return result;
    } catch (/** @type {any} */ refusal) {
      if (refusal.code === '25006' && this.owner) this.doom(refusal); // that one is READ ONLY
      throw refusal;
    } finally {
      await this.#putBack();
      if (hasFailed && !this.failure) await this.#failAgain(error);
    }
  }

  /**
   * Removes the innermost savepoints that have nothing to lose: they are empty, or have failed. A
   * statement that runs before they come back is safe from their rollback.
   * @param {boolean} hasFailed
   */
  async #setAside(hasFailed) {
    const levels = this.#levels;
    let index = levels.length;
    if (hasFailed && levels[--index].hasOthersWork) throw this.doom(LOST_WORK);
    while (index > 0 && !levels[index - 1].isUsed && !levels[index - 1].hasOthersWork) index--;
    if (index === levels.length) return;
    const { savepoint } = levels[index];
    await this.#command([`ROLLBACK TO ${savepoint}`, `RELEASE ${savepoint}`]);
    this.#aside = levels.splice(index);
  }

  async #putBack() {
    if (this.#aside.length === 0) return;
    await this.check();
    const aside = this.#aside.splice(0);
    this.#levels.push(...aside);
    if (!this.failure) await this.#command(aside.map(({ savepoint }) => `SAVEPOINT ${savepoint}`));
  }

  /** @param {unknown} error with which the transaction had failed */
  async #failAgain(error) {
    await this.#connection.run([[FAIL_AGAIN]]).catch(() => {});
    this.#connection.error = error;
  }

  /**
   * Whether the single statement that has just run had an effect. A SELECT can have one too.
   * @param {Statement} statement
   */
  async #hasWritten({ text }) {
    if (
      NOTIFIES.test(text) ||
      /^(INSERT|UPDATE|DELETE).* [1-9]/.test(this.#connection.lastCommand)
    ) {
      return true;
    }
    this.#guard = undefined;
    return this.endAndAsk('RELEASE statement');
  }

  /** @param {object} link */
  #protectWorkOf(link) {
    for (const level of this.#levels) {
      if (level.link !== link) level.hasOthersWork = true;
    }
  }

  /**
   * @param {object} link
   * @param {Control} control
   */
  async #control(link, { command, modes, name }) {
    if (command === 'unknown') throw this.doom(UNKNOWN_CONTROL);
    const isOpen = this.owner === link;
    if (name !== undefined) {
      if (!isOpen) throw outsideOfTransaction(command);
      await this.#savepoint(link, command, name);
      return resultOf(command.split(' ')[0]);
    }
    // PostgreSQL only warns of a second BEGIN, and of an end without a transaction.
    if (command === 'BEGIN' && !isOpen) await this.#open({ link, modes });
    if (command === 'BEGIN' || !isOpen) return resultOf(command);
    const commits = command === 'COMMIT' && !this.#hasOwnerFailed;
    const index = this.#levels.findIndex((level) => level.link === link);
    const [level] = this.#levels.splice(index);
    await (commits ? this.#commit(level) : this.#rollBack(level, [`RELEASE ${level.savepoint}`]));
    return resultOf(commits ? 'COMMIT' : 'ROLLBACK');
  }

  /** @param {{ link: object, name?: string, modes?: string }} level */
  async #open({ link, name, modes }) {
    const savepoint = `handler_${++this.#count}`;
    await this.#command([
      // A rollback would release a lock that we took in the savepoint.
      ...(this.usesLocks ? [HOLD_LOCKS] : []),
      `SAVEPOINT ${savepoint}`,
      // PostgreSQL refuses an isolation level that differs from that of the whole transaction.
      ...(modes ? [`SET TRANSACTION ${modes}`] : []),
    ]);
    this.#levels.push({ link, name, savepoint, isUsed: Boolean(modes) });
  }

  /** @param {Level} level */
  async #commit({ link, savepoint }) {
    const release = `RELEASE ${savepoint}`;
    if (!this.owner) await this.#command([release]);
    else if (await this.endAndAsk(release)) this.#protectWorkOf(link);
    this.#connection.error = undefined;
  }

  /**
   * @param {Level} level
   * @param {string[]} [following] commands
   */
  async #rollBack(level, following = []) {
    if (level.hasOthersWork) this.#fail(LOST_WORK);
    level.isUsed = false;
    await this.#command([`ROLLBACK TO ${level.savepoint}`, ...following]);
  }

  /**
   * SAVEPOINT, RELEASE or ROLLBACK TO, in the transaction of the link.
   * @param {object} link
   * @param {Control['command']} command
   * @param {string} name
   */
  async #savepoint(link, command, name) {
    const levels = this.#levels;
    const index = levels.map((level) => level.link === link && level.name).lastIndexOf(name);
    const isUnknown = command !== 'SAVEPOINT' && index < 0;
    if (isUnknown || (command !== 'ROLLBACK TO' && this.#hasOwnerFailed)) {
      // The server refuses this. None of our names ends with a space.
      const text = `${command} "${name.replaceAll('"', '""')} "`;
      await this.#connection.send(this.#leaveGuard(), [text]);
    } else if (command === 'SAVEPOINT') {
      await this.#open({ link, name });
    } else if (command === 'RELEASE') {
      const released = levels.splice(index);
      levels[index - 1].isUsed ||= released.some(({ isUsed }) => isUsed);
      await this.#command([`RELEASE ${released[0].savepoint}`]);
    } else {
      levels.splice(index + 1);
      await this.#rollBack(levels[index]);
    }
  }
}

module.exports = { Savepoints };
