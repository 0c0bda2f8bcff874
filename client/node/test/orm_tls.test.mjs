// An ORM that asks for TLS never gets a pool that connects in plain text.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import knex from 'knex';
import pg from 'pg';
import { connectKnex, idempotency } from 'pg-idempotency';
import { principal } from './support.mjs';

const URL_WITH_TLS = 'postgres://localhost/shop?sslmode=verify-full';

/**
 * Gives Knex a pool, which does not connect yet.
 * @param {unknown} connection the settings of Knex
 * @param {import('pg').PoolConfig} [ofPool]
 */
function connect(connection, ofPool) {
  const { pool } = idempotency(new pg.Pool(ofPool), { principal: () => principal });
  return connectKnex(knex({ client: 'pg', connection }), pool);
}

for (const [name, connection] of Object.entries({
  'ssl: true': { ssl: true },
  'options of TLS': { ssl: { rejectUnauthorized: false } },
  'a URL': URL_WITH_TLS,
  connectionString: { connectionString: URL_WITH_TLS },
})) {
  test(`connectKnex() refuses to lose the TLS of ${name}`, () =>
    assert.throws(() => connect(connection), /pg-idempotency.*TLS/));
}

for (const [name, [connection, ofPool]] of Object.entries({
  'TLS in both': [{ ssl: true }, { ssl: { rejectUnauthorized: false } }],
  "TLS in the pool's URL": [{ ssl: true }, { connectionString: URL_WITH_TLS }],
  'TLS in the pool alone': [{}, { ssl: true }],
  'ssl: false': [{ ssl: false }, {}],
  'sslmode=disable': ['postgres://localhost/shop?sslmode=disable', {}],
})) {
  test(`connectKnex() accepts ${name}`, () =>
    assert.doesNotThrow(() => connect(connection, ofPool)));
}
