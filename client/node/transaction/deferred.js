'use strict';
// Deferred constraints. They are checked where the handler would have committed.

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

/** Knows whether a database has such constraints. Most have none, and need no check. */
class DeferredConstraints {
  #askedAt = -Infinity;
  exist = false;

  /**
   * The statements that a new transaction begins with. A migration can change the answer.
   * @returns {import('./driver.js').Statement[]}
   */
  refresh() {
    if (performance.now() - this.#askedAt < FRESH_FOR) return [];
    const onRow = (/** @type {import('./driver.js').Row} */ [exist]) => {
      this.exist = exist === 't';
      this.#askedAt = performance.now();
    };
    return [{ text: EXIST, onRow }];
  }
}

module.exports = { CHECK_DEFERRED, DeferredConstraints };
