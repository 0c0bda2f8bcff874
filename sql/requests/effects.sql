-- Finds out whether a handler has written anything.

CREATE FUNCTION @extschema@.idempotency_may_have_written(keys regclass)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
  -- A write leaves a lock on its table until the commit or rollback, so we look for such locks.
  -- Every mode counts as a write except AccessShareLock (SELECT) and RowShareLock (SELECT FOR
  -- UPDATE).
  --
  -- A lock on the table of keys proves nothing, because our own claim has taken it.
  PERFORM FROM pg_locks
  WHERE pid = pg_backend_pid() AND locktype = 'relation'
  AND mode NOT IN ('AccessShareLock', 'RowShareLock')
  AND coalesce(pg_partition_root(relation), relation) <> keys
  AND NOT EXISTS (
    SELECT FROM pg_class WHERE oid = relation AND relkind IN ('i', 'I', 'S', 't')
    -- OFFSET 0 makes the planner look up pg_class once for each lock, and not join all of it.
    OFFSET 0);
  IF FOUND OR NOT current_setting('track_counts')::boolean THEN
    RETURN true;
  END IF;
  -- PostgreSQL releases the lock on a system catalog right after writing to it, so pg_locks misses
  -- such a write. We look at the statistics instead. Catalogs have OIDs below 16384.
  RETURN EXISTS (
    SELECT FROM pg_class
    WHERE oid < 16384 AND relkind = 'r'
    AND pg_stat_get_xact_tuples_inserted(oid)
      + pg_stat_get_xact_tuples_updated(oid)
      + pg_stat_get_xact_tuples_deleted(oid) > 0);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_may_have_written(regclass) IS
'Internal: false if this transaction has surely kept no write outside of the table of keys, so '
'that its page need not be stored.';
