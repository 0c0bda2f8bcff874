'use strict';
// Finds the schema of our SQL functions. If the functions are missing, or the role may not use
// them, the error says which command fixes that.

/** @typedef {import('./driver.js').Row} Row */
/** @typedef {{ run(statements: import('./driver.js').Statement[]): Promise<Row[]> }} Runner */

const FIND_SCHEMA = `SELECT pronamespace::regnamespace,
    pg_catalog.has_schema_privilege(pronamespace, 'USAGE') AS is_usable,
    pg_catalog.quote_ident(current_user)
  FROM pg_catalog.pg_proc
  WHERE proname = $1
  ORDER BY is_usable DESC, pg_catalog.pg_function_is_visible(oid) DESC,
    pronamespace::regnamespace::text = 'idempotency' DESC
  LIMIT 1`;

const REMEDY = 'Run: npx pg-idempotency install, or call install() in a migration.';
const NO_FUNCTIONS = 'the functions in this database are missing, or older than this package';
// The function, or its schema, does not exist.
const IS_GONE = ['42883', '3F000'];

/** The server has refused a statement of ours. It has no SQLSTATE, which might become a 403. */
class MissingGrant extends Error {
  /**
   * @param {string} role quoted
   * @param {Error} cause
   */
  constructor(role, cause) {
    super(
      `pg-idempotency: The role ${role} may not use pg_idempotency (${cause.message}). Run as an ` +
        `administrator: GRANT idempotency_app TO ${role}; If that role was created after the ` +
        'installation, install again, which grants its privileges.',
      { cause },
    );
  }
}

/**
 * Finds a function, even in a schema that the role may not use. The names are quoted.
 * @param {Runner} connection
 * @param {string} name
 */
async function findFunction(connection, name) {
  const [[schema, usable, role]] = await connection.run([{ text: FIND_SCHEMA, values: [name] }]);
  return schema ? { schema, isUsable: usable === 't', role: String(role) } : undefined;
}

/**
 * @param {Runner} connection
 * @param {string} name of a function
 * @returns {Promise<string | undefined>} the quoted name of a usable schema that has it
 */
async function findSchema(connection, name) {
  const found = await findFunction(connection, name);
  return found?.isUsable ? found.schema : undefined;
}

/**
 * @param {string} fault
 * @param {unknown} [cause]
 */
const installationError = (fault, cause) =>
  new Error(`pg-idempotency: ${fault}. ${REMEDY}`, { cause });

module.exports = {
  IS_GONE,
  MissingGrant,
  NO_FUNCTIONS,
  findFunction,
  findSchema,
  installationError,
};
