-- Locks the tables in the setting idempotency_migrate.tables. Requests wait from here on. The
-- installer also needs that before this function exists, so it runs the body as a DO block.
--
-- While a statement waits for such a lock, all new requests queue up behind it, and during a dump
-- that could last for hours. So we try to lock with a short timeout, and try again when the
-- transactions that were in the way have ended. The caller's lock_timeout limits all tries
-- together.
CREATE FUNCTION @extschema@.idempotency_install_lock()
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS
$lock$
DECLARE
  tables regclass[] := current_setting('idempotency_migrate.tables');
  own_timeout text := current_setting('lock_timeout');
  deadline timestamptz := coalesce(
    clock_timestamp() + nullif(own_timeout, '0')::interval, 'infinity');
  patience interval := '500 milliseconds';
  wait interval;
  wanted regclass;
  holders text[];
BEGIN
  LOOP
    BEGIN
      wait := patience;
      FOREACH wanted IN ARRAY tables LOOP
        PERFORM set_config('lock_timeout', greatest(1, ceil(1000 * extract(
          epoch FROM least(deadline, clock_timestamp() + wait) - clock_timestamp())))::text, true);
        EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', wanted);
        -- A request may hold the next table while it waits for this one. We give up long before
        -- PostgreSQL would end that request as a deadlock.
        wait := '20 milliseconds';
      END LOOP;
      PERFORM set_config('lock_timeout', own_timeout, true);
      RETURN;
    EXCEPTION WHEN lock_not_available THEN
      IF clock_timestamp() >= deadline THEN
        RAISE;
      END IF;
    END;

    holders := ARRAY(
      SELECT virtualtransaction
      FROM pg_locks
      JOIN pg_database AS d ON d.oid = database
      WHERE datname = current_database() AND relation = wanted
      AND pid IS DISTINCT FROM pg_backend_pid());
    -- Sleep until the transactions that hold the table have ended. Do not wait for a transaction
    -- that itself waits for a lock, because we may hold that lock. PostgreSQL cannot detect that
    -- deadlock while we sleep, but only when we try to lock the table again.
    WHILE clock_timestamp() < deadline AND EXISTS (
      SELECT FROM pg_locks
      WHERE virtualtransaction = ANY (holders)
      GROUP BY virtualtransaction
      HAVING bool_and(granted))
    LOOP
      PERFORM pg_sleep(0.1);
    END LOOP;
    -- Next time, begin with the table that was busy, and wait longer for it. If slow requests
    -- overlap, the table is never free, so a short wait would always fail.
    tables := wanted || array_remove(tables, wanted);
    patience := least(2 * patience, '1 minute');
  END LOOP;
END
$lock$;

COMMENT ON FUNCTION @extschema@.idempotency_install_lock() IS
'Internal: locks our tables, without making requests wait behind a long transaction.';
