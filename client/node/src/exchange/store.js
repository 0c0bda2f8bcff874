'use strict';
// Calls the SQL functions of pg_idempotency. The library reports what has happened, and the
// functions reply with what to do next. docs/protocol.md describes their arguments and replies.
const { READ_ONLY } = require('../postgres/read_only.js');
const { logError } = require('../base/log.js');
const {
  IS_GONE,
  MissingGrant,
  NO_FUNCTIONS,
  checkVersion,
  findInstallation,
  installationError,
} = require('../postgres/installation.js');

/** @typedef {import('../postgres/driver.js').Row} Row */
/** @typedef {import('../transaction/transaction.js').Transaction} Transaction */
/** @typedef {import('../own_commits/short_transactions.js').ShortTransactions} ShortTransactions */
/** @typedef {import('../postgres/driver.js').Statement} Statement */
/** @typedef {import('../postgres/installation.js').Runner} Runner */
/** @typedef {import('../http/messages.js').Headers} Headers */
/**
 * The argument "request" of idempotency_open, except for the members that Sealing adds.
 * @typedef {object} Opening
 * @property {string} user
 * @property {string} [tenant]
 * @property {boolean} [guest]
 * @property {string} [ttl]
 * @property {boolean} existing_handler
 * @property {string} action
 * @property {string} [key]
 * @property {string} [key_format]
 * @property {string[]} [form_keys]
 * @property {boolean} [by_script]
 * @property {string} [location]
 * @property {string} [correlation_id]
 * @property {boolean} [create_principal]
 * @property {string} [step]
 * @property {string} [attempt] only with own commits
 * @property {boolean} [replay_cookies]
 */
/**
 * @typedef {Opening & { fingerprint: string, older_fingerprints?: string[], sealed: true }}
 *   KeyedOpening
 */
/**
 * The argument "response" of idempotency_close.
 * @typedef {object} Closing
 * @property {number} [status]
 * @property {Headers} [headers]
 * @property {string[]} [sqlstates]
 * @property {boolean} [secret]
 * @property {string} [resource_id]
 * @property {boolean} [has_effect]
 * @property {string[]} [steps] those that the handler has reached
 * @property {boolean} [resumed]
 * @property {number} [size] of the body before it was sealed
 * @property {boolean} [temporary]
 * @property {boolean} [incomplete] only with own commits
 * @property {boolean} [marked] only with own commits
 * @property {boolean} [single_commit] only with marked
 */
/**
 * @typedef {object} Reply
 * @property {'run' | 'send' | 'skip' | 'commit' | 'committed' | 'again' | 'commit_and_again'
 *   | 'wait' | 'stored' | 'watch'} next
 * @property {number} [status]
 * @property {Headers} headers
 * @property {Buffer} [body]
 * @property {string} [claim] as JSON
 */

const REPLY = "next, status, headers, pg_catalog.encode(body, 'base64'), claim";
const CURRENT_ROLE = { text: 'SELECT pg_catalog.quote_ident(current_user)' };
// A failed transaction answers no question, and its owner still expects to end one.
const START_AGAIN = { text: 'ROLLBACK AND CHAIN' };

const NO_PRIVILEGE = '42501';
const NO_TABLE = 'IK005';
const NOT_CLOSED = 'IK002';

/** @param {import('../postgres/installation.js').Found} installation */
function textsFor({ schema, isCompiled }) {
  // In the SQL-only installation, idempotency_jsonb is just a cast that takes longer to plan.
  const jsonb = (/** @type {string} */ parameter) =>
    isCompiled ? `${schema}.idempotency_jsonb(${parameter})` : parameter;
  return {
    mark: `${schema}.idempotency_mark`,
    open: `SELECT ${REPLY}, pg_catalog.pg_backend_pid()
      FROM ${schema}.idempotency_open(${jsonb('$1')}, $2)`,
    close: `SELECT ${REPLY} FROM ${schema}.idempotency_close($1, ${jsonb('$2')}, $3)`,
    settings: `SELECT 1000 * extract(epoch FROM coalesce(
        nullif(current_setting('lock_timeout')::interval, '0'),
        ${schema}.idempotency_setting('wait_timeout')::interval)),
      ${schema}.idempotency_setting('error_url')`,
  };
}

/**
 * In Node, each character of a header is a byte. A plain row from another language has UTF-8 as it
 * is, and other bytes as U+EF80 to U+EFFF, and Node would refuse to send either.
 * @param {string} name
 * @param {unknown} value
 */
function asBytes(name, value) {
  if (typeof value !== 'string' || !/[\u0100-\uffff]/.test(value)) return value;
  const hasStandIns = /[\uef80-\uefff]/.test(value);
  return Buffer.from(value, hasStandIns ? 'latin1' : 'utf8').toString('latin1');
}

/**
 * @param {Row} row
 * @returns {Reply}
 */
function replyOf([next, status, headers, body, claim]) {
  return {
    next: /** @type {Reply['next']} */ (next),
    status: status === null ? undefined : Number(status),
    headers: headers === null ? {} : JSON.parse(headers, asBytes),
    body: body === null ? undefined : Buffer.from(body, 'base64'),
    claim: claim ?? undefined,
  };
}

class Store {
  /** @type {ReturnType<typeof textsFor> | undefined} */
  #texts;
  /** The name of idempotency_mark in the schema of the last claim. */
  #mark = '';
  /** The quoted role that has last looked for our functions. */
  #role = '';
  /** The quoted schema in which it has found them. */
  #schema = '';

  /** The milliseconds for which a concurrent retry waits. The first request reads the setting. */
  waitTimeout = 10_000;
  /** @type {string | null} The address of a problem, with {code} in it. */
  errorUrl = null;

  /**
   * Begins the transaction, and claims the key. This waits if another request is using that key.
   * @param {Transaction} transaction
   * @param {KeyedOpening} request
   * @param {object} facts
   * @param {string | undefined} facts.previous the claim of the last attempt whose COMMIT had no
   *   reply
   * @param {boolean} facts.isRepeated whether this transaction has called open() before
   */
  async open(transaction, request, { previous, isRepeated }) {
    try {
      const text = (this.#texts ?? (await this.#findFunctions(transaction.connection))).open;
      const values = [JSON.stringify(request), previous ?? null];
      const statement = { name: 'idempotency_open', text, values, mayWait: this.waitTimeout };
      const row = await transaction.open(statement, isRepeated);
      transaction.connection.driver.allowPrepared(Number(row.at(-1)));
      return replyOf(row);
    } catch (/** @type {any} */ error) {
      await this.#checkGrant(error, transaction.connection, [START_AGAIN]);
      throw this.#explained(error);
    }
  }

  /**
   * Reports the response of the handler, and commits if the server says so.
   * @param {Transaction} transaction
   * @param {{ claim: string, response: Closing, body?: Buffer }} closing
   */
  async close(transaction, { claim, response, body }) {
    const text = (this.#texts ?? (await this.#findFunctions(transaction.connection))).close;
    const undone = undoes(response) || undefined;
    const values = [claim, JSON.stringify({ ...response, undone }), body ?? null];
    /** @type {Row} */
    let row = [];
    let isOwnError = false; // COMMIT can fail too, in a trigger of the application
    /** @type {Statement} */
    const statement = {
      name: 'idempotency_close',
      text,
      values,
      onRow: (one) => (row = one),
      onError: () => (isOwnError = true),
    };
    try {
      // COMMIT shares the round trip of a success.
      // The server refuses it if it has not asked for it.
      await (undone ? transaction.undo(statement) : transaction.commit([statement]));
      if (undone && replyOf(row).next === 'commit') await transaction.commit();
    } catch (/** @type {any} */ error) {
      if (isOwnError) await this.#checkGrant(error, transaction.connection, [START_AGAIN]);
      const next = row.length > 0 ? replyOf(row).next : undefined;
      if (next === 'commit' && error.code === READ_ONLY) {
        // With its cause, this fault of the handler would look like a read-only server: a 503.
        // eslint-disable-next-line preserve-caught-error
        throw new Error(
          `pg-idempotency: something wrote after the response was stored: ${error.message}. ` +
            'With the rule atomic: false, a handler has no such limit.',
        );
      }
      const wasExpected = error.code === NOT_CLOSED && next !== undefined && next !== 'commit';
      if (!wasExpected) throw error;
    }
    return replyOf(row);
  }

  /**
   * Claims the key for an attempt with own commits, and commits that.
   * @param {ShortTransactions} transactions
   * @param {KeyedOpening} request
   */
  async claim(transactions, request) {
    const texts =
      this.#texts ??
      (await this.#findFunctions(transactions).catch(async (error) => {
        await this.#checkGrant(error, transactions);
        throw error;
      }));
    try {
      const values = [JSON.stringify(request), null];
      const [row] = await transactions.run(
        [{ name: 'idempotency_open', text: texts.open, values, mayWait: this.waitTimeout }],
        (driver, [first]) => driver.allowPrepared(Number(first.at(-1))),
      );
      this.#mark = texts.mark;
      return replyOf(row);
    } catch (/** @type {any} */ error) {
      await this.#checkGrant(error, transactions);
      throw this.#explained(error);
    }
  }

  /**
   * Returns the function that writes a call of idempotency_mark. That has no parameters, because it
   * shares a text with COMMIT.
   * @param {string} claim that claim() has returned
   */
  markCallOf(claim) {
    const { principal_id: principal, key, attempt } = JSON.parse(claim);
    const start = `${this.#mark}('${principal}', '${key}', '${attempt}'`;
    return (/** @type {boolean} */ always) => `${start}, ${always})`;
  }

  /**
   * Commits a mark in a transaction of its own.
   * @param {ShortTransactions} transactions
   * @param {Statement[]} statements that end with the mark
   */
  async mark(transactions, statements) {
    try {
      await transactions.run(statements);
    } catch (error) {
      await this.#checkGrant(error, transactions);
      throw error;
    }
  }

  /**
   * Reports the response of a handler with own commits, and commits that.
   * @param {ShortTransactions} transactions
   * @param {{ claim: string, response: Closing, body?: Buffer }} closing
   */
  async closeAttempt(transactions, { claim, response, body }) {
    const text = (this.#texts ?? (await this.#findFunctions(transactions))).close;
    const values = [claim, JSON.stringify(response), body ?? null];
    const statement = { name: 'idempotency_close', text, values, mayWait: this.waitTimeout };
    // PostgreSQL has to give up before our deadline does, or its backend would stay behind.
    // Without a deadline the close keeps waiting, because pool.end() allows no second try.
    const limit = { text: `SET LOCAL lock_timeout = ${this.waitTimeout}` };
    const limits = transactions.hasQueryTimeout ? [limit] : [];
    try {
      const rows = await transactions.run([...limits, statement]);
      return replyOf(rows[limits.length]);
    } catch (error) {
      await this.#checkGrant(error, transactions);
      throw error;
    }
  }

  /**
   * Logs and throws MissingGrant if that is why a statement of ours has failed.
   * @param {any} error
   * @param {Runner} connection
   * @param {Statement[]} [before] statements that make the connection usable again
   */
  async #checkGrant(error, connection, before = []) {
    if (error.code !== NO_PRIVILEGE) return;
    const rows = await connection.run([...before, CURRENT_ROLE]).catch(() => []);
    throw logError(new MissingGrant(rows.at(-1)?.[0] ?? this.#role, this.#schema, error));
  }

  /** @param {any} error of idempotency_open */
  #explained(error) {
    if (error.code === NO_TABLE) return installationError(error.message, error);
    if (!IS_GONE.includes(error.code)) return error;
    this.#texts = undefined; // the next request looks for them again
    return installationError(NO_FUNCTIONS, error);
  }

  /** @param {Runner} connection */
  async #findFunctions(connection) {
    const found = await findInstallation(connection);
    if (!found) throw installationError(NO_FUNCTIONS);
    this.#role = found.role;
    this.#schema = found.schema;
    // If the role may not use that schema, the server says so here.
    await checkVersion(connection, found);
    const texts = textsFor(found);
    const [[waitTimeout, errorUrl]] = await connection.run([{ text: texts.settings }]);
    this.waitTimeout = Number(waitTimeout);
    this.errorUrl = errorUrl;
    this.#texts = texts;
    return texts;
  }
}

/**
 * Whether the work of the handler is rolled back before its response is reported.
 * @param {Closing} response
 */
const undoes = ({ status = 200 }) => status >= 400;

exports.Store = Store;
exports.undoes = undoes;
