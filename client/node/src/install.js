'use strict';
// Installs or updates the functions and tables, from schema.sql.
const { readFile } = require('node:fs/promises');
const { join } = require('node:path');

// Matches the part of schema.sql that install() runs. The lines outside of these two annotations
// are for psql: they begin and end the transaction, and choose the schema and the kind of
// installation.
const BODY = /^-- \+pg_idempotency Begin$(.*)^-- \+pg_idempotency End$/ms;
const NAME_MAX = 63;

/** @param {unknown} name */
const isSchemaName = (name) =>
  typeof name === 'string' && /^[^\0]+$/.test(name) && Buffer.byteLength(name) <= NAME_MAX;

/**
 * Quotes a text as an SQL literal, because SET takes no parameters.
 * @param {string} text
 */
const literal = (text) => `E'${text.replace(/['\\]/g, '$&$&')}'`;

/** @param {any} report an error or a warning. A refused connection may have only a code. */
function print({ message, code, detail, hint }) {
  console.error([`pg-idempotency: ${message || code}`, detail, hint].filter(Boolean).join('\n'));
}

/**
 * Runs SQL, and prints PostgreSQL's warnings. Only a pg.Client emits warnings, so if the argument
 * is a pool, this function borrows a client from it.
 * @param {any} database
 * @param {string} text
 */
async function runWithWarnings(database, text) {
  const isPool = typeof database.totalCount === 'number';
  const client = isPool ? await database.connect() : database;
  // An "error" event without a listener would end the process. client.query() rejects anyway.
  const ignore = () => {};
  client.on?.('notice', print).on('error', ignore);
  try {
    await client.query(text);
  } finally {
    client.off?.('notice', print).off('error', ignore);
    if (isPool) client.release();
  }
}

/** Reads schema.sql. A bundler copies only our code, so a bundled application can lack the file. */
async function readSchema() {
  try {
    return await readFile(join(__dirname, '..', 'schema.sql'), 'utf8');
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
  // PostgreSQL runs all statements of one query in one transaction: the caller's open transaction,
  // or else an implicit one.
  const text = `SET LOCAL client_min_messages = warning;
    SET LOCAL idempotency_migrate.new_schema = ${literal(schema)};
    SET LOCAL idempotency_migrate.wanted = 'any';
    ${body}`;
  await runWithWarnings(database, text);
}

module.exports = { install, isSchemaName, print };
