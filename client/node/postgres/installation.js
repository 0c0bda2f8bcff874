'use strict';
// Finds the schema of our SQL functions, and says what to type if they are missing.

/** @typedef {import('./driver.js').Row} Row */
/** @typedef {{ run(statements: import('./driver.js').Statement[]): Promise<Row[]> }} Runner */

const FIND_SCHEMA = `SELECT pronamespace::regnamespace
  FROM pg_catalog.pg_proc
  WHERE proname = $1 AND pg_catalog.has_schema_privilege(pronamespace, 'USAGE')
  ORDER BY pg_catalog.pg_function_is_visible(oid) DESC,
    pronamespace::regnamespace::text = 'idempotency' DESC
  LIMIT 1`;

const REMEDY = 'Run: npx pg-idempotency install, or call install() in a migration.';
const NO_FUNCTIONS = 'the functions in this database are missing, or older than this package';
// The function, or its schema, does not exist.
const IS_GONE = ['42883', '3F000'];

/**
 * @param {Runner} connection
 * @param {string} name of a function
 * @returns {Promise<string | undefined>} the quoted name of a schema that has it
 */
async function findSchema(connection, name) {
  const [[schema]] = await connection.run([{ text: FIND_SCHEMA, values: [name] }]);
  return schema ?? undefined;
}

/**
 * @param {string} fault
 * @param {unknown} [cause]
 */
const installationError = (fault, cause) =>
  new Error(`pg-idempotency: ${fault}. ${REMEDY}`, { cause });

module.exports = { IS_GONE, NO_FUNCTIONS, findSchema, installationError };
