'use strict';
// Installs or updates the functions and tables, from schema.sql.
const { readFile } = require('node:fs/promises');
const { join } = require('node:path');

// Around these annotations, the file has its transaction and its values for psql.
const BODY = /^-- \+pg_idempotency Begin$(.*)^-- \+pg_idempotency End$/ms;
const NAME_MAX = 63;

/** @param {unknown} name */
const isSchemaName = (name) =>
  typeof name === 'string' && /^[^\0]+$/.test(name) && Buffer.byteLength(name) <= NAME_MAX;

/**
 * SET takes no parameters.
 * @param {string} text
 */
const literal = (text) => `E'${text.replace(/['\\]/g, '$&$&')}'`;

/** @param {any} report an error or a warning. A refused connection may have only a code. */
function print({ message, code, detail, hint }) {
  console.error([`pg-idempotency: ${message || code}`, detail, hint].filter(Boolean).join('\n'));
}

/**
 * Runs a text, and prints the warnings of the server. Only a client gets those,
 * so a pool lends one.
 * @param {any} database
 * @param {string} text
 */
async function runWithWarnings(database, text) {
  const isPool = typeof database.totalCount === 'number';
  const client = isPool ? await database.connect() : database;
  const ignore = () => {}; // the query gets the error too
  client.on?.('notice', print).on('error', ignore);
  try {
    await client.query(text);
  } finally {
    client.off?.('notice', print).off('error', ignore);
    if (isPool) client.release();
  }
}

/** A bundler copies our code, but not the file beside it. */
async function readSchema() {
  try {
    return await readFile(join(__dirname, 'schema.sql'), 'utf8');
  } catch (cause) {
    throw new Error(
      'pg-idempotency: install() cannot read schema.sql. In a bundled application, run ' +
        '"npx pg-idempotency install" instead, or keep this package out of the bundle.',
      { cause },
    );
  }
}

/** @type {typeof import('./index.js').install} */
async function install(database, { schema = 'idempotency' } = {}) {
  if (typeof database?.query !== 'function')
    throw new TypeError('pg-idempotency: install() needs a pool or a client of the package pg.');
  if (!isSchemaName(schema))
    throw new TypeError(`pg-idempotency: the name of a schema has 1 to ${NAME_MAX} bytes.`);
  const body = BODY.exec(await readSchema())?.[1];
  if (!body) throw new Error('pg-idempotency: schema.sql is damaged. Install the package again.');
  // The server runs one text in the open transaction, or else in one of its own.
  const text = `SET LOCAL client_min_messages = warning;
    SET LOCAL idempotency_migrate.new_schema = ${literal(schema)};
    SET LOCAL idempotency_migrate.wanted = 'any';
    ${body}`;
  await runWithWarnings(database, text);
}

module.exports = { install, isSchemaName, print };
