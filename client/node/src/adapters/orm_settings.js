'use strict';
// An ORM on our pool never opens its own connections, so its connection settings have no effect.
// Two of those would be lost without any error, so we refuse to lose them: an isolation level,
// which gives wrong results, and TLS, which sends everything in plain text.

/** @typedef {import('pg').ClientConfig} Settings of a connection */

// From weak to strict. PostgreSQL has no level below read committed.
const LEVELS = ['read committed', 'repeatable read', 'serializable'];
// In the startup options, a name can have hyphens, and a backslash escapes a space.
const LEVEL_OPTION = /default[_-]transaction[_-]isolation=((?:\\.|\S)+)/gi;

/**
 * The position in LEVELS of the level that pg would ask for. It takes the options from the first of
 * three places, and PostgreSQL takes the last value in them.
 * @param {Settings | undefined} settings
 */
function strictnessOf({ connectionString = '', options } = {}) {
  const inUrl = new URLSearchParams(connectionString?.split('?')[1]).get('options');
  const matches = (inUrl || options || process.env.PGOPTIONS || '').matchAll(LEVEL_OPTION);
  const level = [...matches].at(-1)?.[1].replaceAll('\\', '').toLowerCase();
  return Math.max(LEVELS.indexOf(level ?? ''), 0);
}

/**
 * Throws if the ORM's connections would have had a stricter isolation level than the pool's.
 * @param {Settings} ofPool
 * @param {Settings | undefined} ofOrm
 */
function requireIsolation(ofPool, ofOrm) {
  const strictness = strictnessOf(ofOrm);
  if (strictness <= strictnessOf(ofPool)) return;
  const level = LEVELS[strictness];
  const option = `-c default_transaction_isolation=${level.replace(' ', '\\ ')}`;
  throw new TypeError(
    `pg-idempotency: your ORM's connection settings ask for the isolation level ${level}, which ` +
      `its new pool lacks. Add ${JSON.stringify(option)} to the pg.Pool's "options". If the ` +
      "database role has that level, remove it from the ORM's settings instead.",
  );
}

/**
 * Whether pg would ask for TLS. A Client reads that from its URL, its option and the environment,
 * and does not connect by itself.
 * @param {Settings | undefined} settings
 */
function usesTls({ connectionString, ssl } = {}) {
  const { Client } = require('pg');
  return Boolean(new Client({ connectionString, ssl }).ssl);
}

/**
 * Throws if the ORM's connections would have had TLS, and the pool's have not.
 * @param {Settings} ofPool
 * @param {Settings | undefined} ofOrm
 */
function requireTls(ofPool, ofOrm) {
  if (!usesTls(ofOrm) || usesTls(ofPool)) return;
  throw new TypeError(
    "pg-idempotency: your ORM's connection settings ask for TLS, which its new pool lacks. Copy " +
      'their "ssl" to the pg.Pool. If the pool needs no TLS, remove it from the ORM instead.',
  );
}

/**
 * Throws if the pool is less strict than the ORM's own connections would have been.
 * @param {Settings} ofPool
 * @param {Settings | undefined} ofOrm
 */
function requireSettings(ofPool, ofOrm) {
  requireIsolation(ofPool, ofOrm);
  requireTls(ofPool, ofOrm);
}

module.exports = { requireSettings };
