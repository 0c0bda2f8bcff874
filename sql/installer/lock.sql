-- Locks the table of keys, if the functions have to be replaced. Requests wait from here on. A
-- request may have begun with the old functions before it waits. If we switch between the extension
-- and the SQL-only installation, such a request fails, and has to run again.
--
-- While a statement waits for this lock, all new requests queue up behind it, and during a dump
-- that could last for hours. So we try to lock with a short timeout, and try again when the
-- transactions that were in the way have ended. The caller's lock_timeout limits all tries
-- together.
DO $$
DECLARE
  keys regclass := to_regclass(current_setting('idempotency_migrate.home') || '.idempotency_keys');
  own_timeout text := current_setting('lock_timeout');
  deadline timestamptz := coalesce(
    clock_timestamp() + nullif(own_timeout, '0')::interval, 'infinity');
  patience interval := '500 milliseconds';
  holders text[];
BEGIN
  IF keys IS NULL
    OR current_setting('idempotency_migrate.installed') = 'none'
    OR NOT current_setting('idempotency_migrate.replace')::boolean
  THEN
    RETURN;
  END IF;

  LOOP
    BEGIN
      PERFORM set_config('lock_timeout', greatest(1, ceil(1000 * extract(
        epoch FROM least(deadline, clock_timestamp() + patience) - clock_timestamp())))::text,
        true);
      EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', keys);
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
      WHERE datname = current_database() AND relation = keys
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
    -- Wait longer for the table lock next time. If slow requests overlap, the table is never free,
    -- so a short wait would always fail.
    patience := least(2 * patience, '1 minute');
  END LOOP;
END
$$;
