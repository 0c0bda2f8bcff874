'use strict';
// Advisory locks of a session. A handler releases one after its COMMIT, which is only a savepoint.
// The next holder would not see the rows, so the transaction of the request takes the lock too.

const LOCK = /\bpg_(?:try_)?advisory_lock/gi;
const UNLOCK = /\bpg_advisory_unlock/gi;

/** Takes each advisory lock of this session again, until the end of the transaction. */
const HOLD_LOCKS = `DO $$ BEGIN
  PERFORM CASE
    WHEN objsubid = 1 AND is_shared THEN pg_try_advisory_xact_lock_shared(key)
    WHEN objsubid = 1 THEN pg_try_advisory_xact_lock(key)
    WHEN is_shared THEN pg_try_advisory_xact_lock_shared(classid::integer, objid::integer)
    ELSE pg_try_advisory_xact_lock(classid::integer, objid::integer)
  END
  FROM pg_catalog.pg_locks,
    LATERAL (SELECT mode = 'ShareLock', (classid::bigint << 32) | objid::bigint) AS l (is_shared, key)
  WHERE locktype = 'advisory' AND pid = pg_backend_pid() AND granted;
END $$`;

/** @param {string} text */
const takesLock = (text) => text.search(LOCK) >= 0;

/** @param {string} text */
const releasesLock = (text) => text.search(UNLOCK) >= 0;

/**
 * The number of locks that a client may hold after a query.
 * @param {number} count before it
 * @param {string} text
 */
function locksAfter(count, text) {
  if (/\bpg_advisory_unlock_all/i.test(text)) return 0;
  const taken = text.match(LOCK)?.length ?? 0;
  const released = text.match(UNLOCK)?.length ?? 0;
  return Math.max(0, count + taken - released);
}

module.exports = { HOLD_LOCKS, locksAfter, releasesLock, takesLock };
