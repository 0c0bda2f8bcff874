# Makes a handler's session-level advisory locks last until the request's transaction ends.
class PgIdempotency
  # A handler typically locks, writes, commits and unlocks. With atomic: true, its commit only
  # releases a savepoint, so the next holder of the lock would not see the write yet. Therefore the
  # request's transaction takes each lock too.
  class AdvisoryLocks
    FUNCTION = /advisory_(?:un)?lock/i
    # Takes each advisory lock of the session for our transaction too. The query never waits,
    # because the session has these locks. objsubid is 1 for a key of one number. A lock with an
    # objsubid above 2 belongs to Citus.
    KEEP = <<~SQL.freeze
      SELECT CASE
        WHEN objsubid = 1 AND exclusive THEN pg_try_advisory_xact_lock(key)
        WHEN objsubid = 1 THEN pg_try_advisory_xact_lock_shared(key)
        WHEN exclusive THEN pg_try_advisory_xact_lock(classid::integer, objid::integer)
        ELSE pg_try_advisory_xact_lock_shared(classid::integer, objid::integer)
      END
      FROM pg_locks,
        LATERAL (SELECT classid::bigint << 32 | objid::bigint, mode = 'ExclusiveLock')
          AS lock (key, exclusive)
      WHERE locktype = 'advisory' AND pid = pg_backend_pid() AND granted AND objsubid <= 2
    SQL

    def initialize
      @used = false
      @changed = false
    end

    def used? = @used

    # Whether the session may have a lock that our transaction does not have yet.
    def changed? = @changed

    def see(text)
      @used = @changed = true if FUNCTION.match?(text.b)
    end

    def kept
      @changed = false
    end
  end
end
