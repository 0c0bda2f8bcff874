'use strict';
// The calls of the SQL functions. The library reports facts, and the server says what to do next.
// docs/protocol.md of pg_idempotency describes their arguments and replies.

/** @typedef {import('./postgres/driver.js').Row} Row */
/** @typedef {import('./transaction.js').Transaction} Transaction */
/** @typedef {import('./http/messages.js').Headers} Headers */
/**
 * The argument "request" of idempotency_open.
 * @typedef {object} Opening
 * @property {string} user
 * @property {string} [tenant]
 * @property {boolean} [guest]
 * @property {string} [ttl]
 * @property {string} action
 * @property {string} fingerprint
 * @property {string[]} [older_fingerprints]
 * @property {string} [key]
 * @property {string[]} [form_keys]
 * @property {boolean} [by_script]
 * @property {string} [location]
 * @property {string} [correlation_id]
 * @property {boolean} [create_principal]
 * @property {string} [step]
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
 */
/**
 * @typedef {object} Reply
 * @property {'run' | 'send' | 'skip' | 'commit' | 'committed' | 'again' | 'commit_and_again'} next
 * @property {number} [status]
 * @property {Headers} headers
 * @property {Buffer} [body]
 * @property {string} [claim] as JSON
 */

const FIND_SCHEMA = `SELECT pronamespace::regnamespace
  FROM pg_catalog.pg_proc
  WHERE proname = 'idempotency_open' AND pg_catalog.has_schema_privilege(pronamespace, 'USAGE')
  ORDER BY pg_catalog.pg_function_is_visible(oid) DESC,
    pronamespace::regnamespace::text = 'idempotency' DESC
  LIMIT 1`;
const REPLY = "next, status, headers, pg_catalog.encode(body, 'base64'), claim";

const REMEDY = 'Run: npx pg-idempotency install, or call install() in a migration.';
const NO_FUNCTIONS = 'the functions in this database are missing, or older than this package';
// The function, or its schema, does not exist.
const IS_GONE = ['42883', '3F000'];
const NO_TABLE = 'IK005';
const NOT_CLOSED = 'IK002';
const READ_ONLY = '25006';

/** @param {string} schema quoted */
const textsFor = (schema) => ({
  open: `SELECT ${REPLY}, pg_catalog.pg_backend_pid() FROM ${schema}.idempotency_open($1, $2)`,
  close: `SELECT ${REPLY} FROM ${schema}.idempotency_close($1, $2, $3)`,
  settings: `SELECT 1000 * extract(epoch FROM coalesce(
      nullif(current_setting('lock_timeout')::interval, '0'),
      ${schema}.idempotency_setting('wait_timeout')::interval)),
    ${schema}.idempotency_setting('error_url')`,
});

/**
 * @param {Row} row
 * @returns {Reply}
 */
function replyOf([next, status, headers, body, claim]) {
  return {
    next: /** @type {Reply['next']} */ (next),
    status: status === null ? undefined : Number(status),
    headers: JSON.parse(headers ?? '{}'),
    body: body === null ? undefined : Buffer.from(body, 'base64'),
    claim: claim ?? undefined,
  };
}

/**
 * @param {string} fault
 * @param {unknown} [cause]
 */
const installationError = (fault, cause) =>
  new Error(`pg-idempotency: ${fault}. ${REMEDY}`, { cause });

class Store {
  /** @type {ReturnType<typeof textsFor> | undefined} */
  #texts;

  /** The milliseconds for which a concurrent retry waits. The first request reads the setting. */
  waitTimeout = 10_000;
  /** @type {string | null} The address of a problem, with {code} in it. */
  errorUrl = null;

  /**
   * Begins the transaction, and claims the key. This waits if another request is using that key.
   * @param {Transaction} transaction
   * @param {Opening} request
   * @param {string | undefined} previous the claim of the last attempt whose COMMIT had no reply
   */
  async open(transaction, request, previous) {
    try {
      const text = (this.#texts ?? (await this.#findFunctions(transaction))).open;
      const values = [JSON.stringify(request), previous ?? null];
      const row = await transaction.open({ name: 'idempotency_open', text, values });
      transaction.connection.driver.allowPrepared(Number(row.at(-1)));
      return replyOf(row);
    } catch (/** @type {any} */ error) {
      if (error.code === NO_TABLE) throw installationError(error.message, error);
      if (!IS_GONE.includes(error.code)) throw error;
      this.#texts = undefined; // the next request looks for them again
      throw installationError(NO_FUNCTIONS, error);
    }
  }

  /**
   * Reports the response of the handler, and commits if the server says so.
   * @param {Transaction} transaction
   * @param {{ claim: string, response: Closing, body?: Buffer }} closing
   */
  async close(transaction, { claim, response, body }) {
    const text = (this.#texts ?? (await this.#findFunctions(transaction))).close;
    const undone = undoes(response) || undefined;
    const values = [claim, JSON.stringify({ ...response, undone }), body ?? null];
    /** @type {Row} */
    let row = [];
    /** @type {import('./postgres/driver.js').Statement} */
    const statement = { name: 'idempotency_close', text, values, onRow: (one) => (row = one) };
    try {
      // COMMIT shares the round trip of a success. The server refuses it if it has not asked for it.
      await (undone ? transaction.undo(statement) : transaction.commit([statement]));
      if (undone && replyOf(row).next === 'commit') await transaction.commit();
    } catch (/** @type {any} */ error) {
      const next = row.length > 0 ? replyOf(row).next : undefined;
      if (next === 'commit' && error.code === READ_ONLY) {
        throw new Error(
          `pg-idempotency: something wrote after the response was stored: ${error.message}`,
        );
      }
      const wasExpected = error.code === NOT_CLOSED && next !== undefined && next !== 'commit';
      if (!wasExpected) throw error;
    }
    return replyOf(row);
  }

  /** @param {Transaction} transaction */
  async #findFunctions({ connection }) {
    const [[schema]] = await connection.run([{ text: FIND_SCHEMA }]);
    if (!schema) throw installationError(NO_FUNCTIONS);
    const texts = textsFor(schema);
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

/**
 * Without a key, policies of row-level security get the principal from this statement.
 * @param {string} principal
 */
const setPrincipal = (principal) => ({
  text: "SELECT pg_catalog.set_config('app.principal', $1, true)",
  values: [principal],
});

module.exports = { Store, setPrincipal, undoes };
