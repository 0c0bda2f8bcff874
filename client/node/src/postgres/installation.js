'use strict';
// Finds the schema of our SQL functions, and checks their version. If the functions are missing or
// too old, or the role may not use them, the error says which command fixes that.
const { logError } = require('../base/log.js');

/** @typedef {import('./driver.js').Row} Row */
/** @typedef {{ run(statements: import('./driver.js').Statement[]): Promise<Row[]> }} Runner */
/**
 * @typedef {object} Found
 * @property {string} name of the function
 * @property {string} schema quoted
 * @property {boolean} isUsable whether the role may use that schema
 * @property {string} role quoted
 * @property {boolean} isCompiled whether it is one of the extension's functions in C++
 */

const FIND_FUNCTION = `SELECT proname, pronamespace::regnamespace,
    pg_catalog.has_schema_privilege(pronamespace, 'USAGE') AS is_usable,
    pg_catalog.quote_ident(current_user), probin IS NOT NULL
  FROM pg_catalog.pg_proc
  WHERE proname = ANY ($1::name[])
  ORDER BY pg_catalog.array_position($1::name[], proname),
    is_usable DESC, pg_catalog.pg_function_is_visible(oid) DESC,
    pronamespace::regnamespace::text = 'idempotency' DESC
  LIMIT 1`;

const NEEDED_VERSION = '2.1';
const REMEDY = 'Run: npx pg-idempotency install, or call install() in a migration.';
const NO_FUNCTIONS = 'the functions of pg_idempotency are missing in this database';
// The function, or its schema, does not exist.
const IS_GONE = ['42883', '3F000'];

/** The server has refused a statement of ours. It has no SQLSTATE, which might become a 403. */
class MissingGrant extends Error {
  /**
   * @param {string} role quoted
   * @param {string} schema quoted
   * @param {Error} cause
   */
  constructor(role, schema, cause) {
    super(
      `pg-idempotency: The role ${role} may not use pg_idempotency (${cause.message}). Run as an ` +
        `administrator: SELECT ${schema}.idempotency_grant('${role.replaceAll("'", "''")}');`,
      { cause },
    );
  }
}

/**
 * Finds the first of these functions that exists, even in a schema that the role may not use.
 * @param {Runner} connection
 * @param {string[]} names
 * @returns {Promise<Found | undefined>}
 */
async function findFunction(connection, names) {
  const values = [`{${names.join()}}`];
  const [row] = await connection.run([{ text: FIND_FUNCTION, values }]);
  const [name, schema, usable, role, compiled] = row;
  if (!name) return undefined;
  return {
    name,
    schema: String(schema),
    isUsable: usable === 't',
    role: String(role),
    isCompiled: compiled === 't',
  };
}

/**
 * Finds our functions, however old they are, so that checkVersion() can name their version.
 * @param {Runner} connection
 */
const findInstallation = (connection) =>
  findFunction(connection, ['idempotency_open', 'idempotency_version', 'idempotency_begin']);

/**
 * @param {Runner} connection
 * @param {Found} installation
 */
async function versionOf(connection, { name, schema }) {
  if (name === 'idempotency_begin') return '1.0'; // the only one without idempotency_version
  const [[version]] = await connection.run([{ text: `SELECT ${schema}.idempotency_version()` }]);
  return String(version);
}

/**
 * Logs and throws an error if the database is too old for this package.
 * @param {Runner} connection
 * @param {Found} installation from findInstallation()
 */
async function checkVersion(connection, installation) {
  const version = await versionOf(connection, installation);
  const [major, minor] = version.split('.').map(Number);
  const [neededMajor, neededMinor] = NEEDED_VERSION.split('.').map(Number);
  if (major > neededMajor || (major === neededMajor && minor >= neededMinor)) return;
  throw logError(
    new Error(
      `pg-idempotency: the database has pg_idempotency ${version}, but this package needs ` +
        `${NEEDED_VERSION} or later. To update the database, run "npx pg-idempotency install" or ` +
        '"pg_idempotency setup DATABASE".',
    ),
  );
}

/**
 * @param {string} fault
 * @param {unknown} [cause]
 */
const installationError = (fault, cause) =>
  new Error(`pg-idempotency: ${fault}. ${REMEDY}`, { cause });

exports.IS_GONE = IS_GONE;
exports.MissingGrant = MissingGrant;
exports.NO_FUNCTIONS = NO_FUNCTIONS;
exports.checkVersion = checkVersion;
exports.findFunction = findFunction;
exports.findInstallation = findInstallation;
exports.installationError = installationError;
