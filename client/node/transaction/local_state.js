'use strict';
// SET LOCAL ends with a COMMIT, and deferred constraints are checked there. The release of a
// savepoint does neither, so this file does both where the handler would have committed.

/** @typedef {import('../postgres/driver.js').Statement} Statement */
/** @typedef {import('../postgres/sql_text.js').Change} Change */

// These settings decide whether the session may change the others.
const FIRST = ['session_authorization', 'role'];

/** A function can change these without a trace in the text, so each transaction notes them. */
const ALWAYS_NOTED = ['role', 'search_path'];

// The SQL-only installation has one of its own, which would find the open key.
const DEFERRABLE = `condeferrable AND conname <> 'idempotency_check_completed'
  AND NOT pg_catalog.pg_is_other_temp_schema(connamespace)`;
const EXIST = `SELECT EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE ${DEFERRABLE})`;
const FRESH_FOR = 1000;

/** Runs the checks that are due. SET CONSTRAINTS ALL would do that too, but cannot be taken back. */
const CHECK_DEFERRED = `DO $$
DECLARE
  checked text;
  deferred_again text;
BEGIN
  SELECT string_agg(name, ','), string_agg(name, ',') FILTER (WHERE is_deferred)
  INTO checked, deferred_again
  FROM (
    -- A name stands for all constraints of the schema that have it.
    SELECT format('%s.%I', connamespace::regnamespace, conname), bool_and(condeferred)
    FROM pg_catalog.pg_constraint
    WHERE (connamespace, conname) IN (
        SELECT connamespace, conname FROM pg_catalog.pg_constraint WHERE ${DEFERRABLE})
      AND has_schema_privilege(connamespace, 'USAGE')
    GROUP BY connamespace, conname
  ) AS constraints (name, is_deferred);
  IF checked IS NOT NULL THEN
    EXECUTE 'SET CONSTRAINTS ' || checked || ' IMMEDIATE';
  END IF;
  IF deferred_again IS NOT NULL THEN
    EXECUTE 'SET CONSTRAINTS ' || deferred_again || ' DEFERRED';
  END IF;
END $$`;

/**
 * Notes the earlier value of each setting, in order to put it back. There is one for each
 * transaction of the handler, for each single statement, and for the request.
 */
class LocalState {
  /** @type {Map<string, string | null>} */
  #before = new Map();
  /** Whether the handler has changed one. */
  hasChanged = false;

  get names() {
    return [...this.#before.keys()];
  }

  /**
   * The statements that note the present values.
   * @param {string[]} names
   * @returns {Statement[]}
   */
  note(names) {
    return names
      .filter((name) => !this.#before.has(name))
      .map((name) => ({
        text: 'SELECT pg_catalog.current_setting($1, true)',
        values: [name],
        onRow: ([value]) => this.#before.set(name, value),
      }));
  }

  /**
   * The statements that go before a statement of the handler.
   * @param {Change[]} changes
   */
  prepareFor(changes) {
    const names = changes.filter(({ isLocal }) => isLocal).map(({ name }) => name);
    this.hasChanged ||= names.length > 0;
    return this.note(names);
  }

  /**
   * After a statement has succeeded. A change for the whole session stays after the commit.
   * @param {Change[]} changes
   */
  keepLasting(changes) {
    const lastChanges = new Map(changes.map(({ name, isLocal }) => [name, isLocal]));
    for (const [name, isLocal] of lastChanges) {
      if (isLocal) continue;
      if (name === 'all')
        this.#before = new Map([...this.#before].filter(([one]) => FIRST.includes(one)));
      this.#before.delete(name);
    }
  }

  /**
   * The statements that put the noted values back.
   * @returns {Statement[]}
   */
  restore() {
    const names = new Set([...FIRST, ...this.#before.keys()]);
    // The server knows each name with a dot, and no other one that had no value.
    const exists = (/** @type {string} */ name) =>
      name.includes('.') || typeof this.#before.get(name) === 'string';
    return [...names].filter(exists).map((name) => ({
      text: 'SELECT pg_catalog.set_config($1, $2, true)',
      values: [name, this.#before.get(name) ?? null],
    }));
  }
}

/** Knows whether a database has deferred constraints. Most have none, and need no check. */
class DeferredConstraints {
  #askedAt = -Infinity;
  exist = false;

  /**
   * The statements that a new transaction begins with. A migration can change the answer.
   * @returns {Statement[]}
   */
  refresh() {
    if (performance.now() - this.#askedAt < FRESH_FOR) return [];
    const onRow = (/** @type {import('../postgres/driver.js').Row} */ [exist]) => {
      this.exist = exist === 't';
      this.#askedAt = performance.now();
    };
    return [{ text: EXIST, onRow }];
  }
}

module.exports = { ALWAYS_NOTED, CHECK_DEFERRED, DeferredConstraints, LocalState };
