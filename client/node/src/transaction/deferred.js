'use strict';
// Checks deferred constraints where the handler would have committed. We turn the handler's COMMIT
// into the release of a savepoint, which does not check them, so we send a statement that does.
const { IS_GONE, findFunction } = require('../postgres/installation.js');
const { mayCreateConstraint, setsConstraints } = require('../postgres/sql_text.js');

/** @typedef {import('../postgres/driver.js').Statement} Statement */
/** @typedef {import('../postgres/installation.js').Runner} Runner */
/**
 * @typedef {object} Texts
 * @property {string} question whether the database may have a deferrable constraint
 * @property {{ written: string, every: string }} [checks]
 */

/**
 * The steps of an excluded route work without our functions. The real COMMIT then checks their
 * constraints.
 * @type {Texts}
 */
const WITHOUT_FUNCTIONS = { question: 'SELECT false' };
// Since we looked for our functions, they have gone, or the privileges on them have changed.
const IS_OUTDATED = [...IS_GONE, '42501'];

/** The statements for one database, which all of its requests share. It keeps no answers. */
class CheckStatements {
  /** @type {Texts | undefined} */
  texts;

  /** @param {Runner} connection which has the role of the service */
  async find(connection) {
    const found = await findFunction(connection, ['idempotency_check_statement']);
    if (!found?.isUsable) return WITHOUT_FUNCTIONS;
    const { schema } = found;
    const text = `SELECT ${schema}.idempotency_check_statement(false),
      ${schema}.idempotency_check_statement(true)`;
    const [[written, every]] = /** @type {string[][]} */ (await connection.run([{ text }]));
    const question = `SELECT ${schema}.idempotency_has_deferrable()`;
    return (this.texts = { question, checks: { written, every } });
  }

  forget() {
    this.texts = undefined;
  }
}

/** Knows whether the commits of a handler need a check. There is one for each request. */
class DeferredConstraints {
  #statements;
  #session;
  /** @type {Texts['checks']} */
  #checks;
  #mayExist = false;
  /** Whether the handler has run SET CONSTRAINTS since its last commit. */
  #hasChangedModes = false;

  /**
   * @param {CheckStatements} statements
   * @param {import('./session.js').Session} session
   */
  constructor(statements, session) {
    this.#statements = statements;
    this.#session = session;
  }

  /**
   * Asks whether the database has such constraints, in one round trip with other statements.
   * @param {object} [trip]
   * @param {Statement[]} [trip.before]
   * @param {Statement[]} [trip.after]
   * @param {string} [trip.name] only if the request can start again, because the server may lose it
   * @returns {Promise<import('../postgres/driver.js').Row[]>} the rows of the statements before
   */
  async ask({ before = [], after = [], name } = {}) {
    const { connection } = this.#session;
    const texts = this.#statements.texts ?? (await this.#statements.find(connection));
    try {
      const rows = await connection.run([...before, { name, text: texts.question }, ...after]);
      this.#checks = texts.checks;
      this.#mayExist = rows[before.length][0] === 't';
      return rows.slice(0, before.length);
    } catch (/** @type {any} */ error) {
      if (IS_OUTDATED.includes(error.code)) this.#statements.forget();
      throw error;
    }
  }

  /** @param {string} text of a statement of the handler, before it runs */
  note(text) {
    this.#mayExist ||= mayCreateConstraint(text);
    this.#hasChangedModes ||= setsConstraints(text);
  }

  /**
   * The statement that runs the checks that are due, unless there can be none.
   * @returns {Statement | undefined}
   */
  get check() {
    if (!this.#mayExist || !this.#checks) return undefined;
    const text = this.#hasChangedModes ? this.#checks.every : this.#checks.written;
    return { text, isForHandler: true, onError: (error) => this.#onCheckError(error) };
  }

  /** The check has passed, and no transaction of the handler is open, so no rollback undoes it. */
  onCommit() {
    this.#hasChangedModes = false;
  }

  /** @param {any} error */
  #onCheckError(error) {
    if (!IS_OUTDATED.includes(error.code)) return;
    this.#statements.forget();
    // The error of a trigger has a context, and the handler would get it without this package too.
    if (!error.where) this.#session.doom(error);
  }
}

exports.CheckStatements = CheckStatements;
exports.DeferredConstraints = DeferredConstraints;
