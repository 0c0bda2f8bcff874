'use strict';
// Decides whether to discard a connection to a read-only server. After a switchover, our statement
// meets such a connection first, so the application never gets the error that would make it do so.

const READ_ONLY = '25006';
// New connections may be read-only too, and then each request would reconnect.
const DISCARDS_PER_SECOND = 5;

/** @type {WeakMap<object, number[]>} For each pool, the times of its latest discards. */
const discards = new WeakMap();

/**
 * Returns whether the caller has to discard its connection. If so, this counts and logs it.
 * @param {object} pool
 * @param {any} error of a statement of ours, in a transaction that no handler has used
 */
function discardsAsReadOnly(pool, error) {
  if (error?.code !== READ_ONLY) return false;
  const now = performance.now();
  const recent = (discards.get(pool) ?? []).filter((time) => now - time < 1000);
  if (recent.length >= DISCARDS_PER_SECOND) return false;
  discards.set(pool, [...recent, now]);
  console.error('pg-idempotency: discarding a database connection, because it is read-only');
  return true;
}

module.exports = { DISCARDS_PER_SECOND, READ_ONLY, discardsAsReadOnly };
