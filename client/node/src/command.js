#!/usr/bin/env node
'use strict';
// The package's executable, which installs or updates the SQL functions without a migration tool.
const { parseArgs } = require('node:util');
const { install, isSchemaName, print } = require('./install.js');

const USAGE = `Usage: npx pg-idempotency install [--schema NAME]

Installs or updates the functions and tables of pg_idempotency. A new installation goes into the
schema NAME, by default idempotency. Run it as the owner of the database.

It connects to DATABASE_URL, or else as PGHOST, PGPORT, PGDATABASE, PGUSER and PGPASSWORD say.`;

/** Parses the command line. Returns undefined if the arguments are invalid. */
function readArguments() {
  try {
    const { values, positionals } = parseArgs({
      options: { schema: { type: 'string' }, help: { type: 'boolean', short: 'h' } },
      allowPositionals: true,
    });
    const hasBadSchema = values.schema !== undefined && !isSchemaName(values.schema);
    return values.help || (positionals.join() === 'install' && !hasBadSchema) ? values : undefined;
  } catch {
    return undefined;
  }
}

/** @param {string | undefined} schema */
async function connectAndInstall(schema) {
  const { Client } = require('pg');
  const client = new Client({ connectionString: process.env.DATABASE_URL || undefined });
  // An "error" event without a listener would end the process. The running query rejects anyway.
  client.on('error', () => {});
  try {
    await client.connect();
    await install(client, { schema });
    console.log(`pg_idempotency is up to date in the database ${client.database}.`);
  } finally {
    client.end();
  }
}

const given = readArguments();
if (!given) {
  console.error(USAGE);
  process.exitCode = 2;
} else if (given.help) {
  console.log(USAGE);
} else {
  connectAndInstall(given.schema).catch((error) => {
    print(error);
    process.exitCode = 1;
  });
}
