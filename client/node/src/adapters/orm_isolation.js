'use strict';
// An ORM on our pool never opens its own connections, so its connection settings have no effect.
// A lost isolation level would give wrong results without any error, so we refuse that.

/** @typedef {{ connectionString?: string, options?: string }} Settings of a connection of pg */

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

module.exports = { requireIsolation };
