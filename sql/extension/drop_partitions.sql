-- The part of the cleanup that drops empty partitions. Only the extension has it.
--
-- An open case would keep its partition for ever, and each partition slows down the statements that
-- read all of them. So a partition with only a few open cases counts as empty, and those cases move
-- to the default partition. Requests wait during that move, which is why many cases stay in place.

-- To drop a partition, we need an exclusive lock on the table of keys, and new requests queue up
-- behind us while we wait for that lock. So this function normally takes the lock only if it is
-- free. A busy table is always locked, so when four partitions are empty, we do wait for the lock.
-- If that wait fails, we do not wait again until four more partitions are empty. To remember a
-- failed wait, we put a COMMENT ON the newest empty partition.
CREATE FUNCTION @extschema@.idempotency_drop_partitions(keys regclass, wait_ms integer DEFAULT 0)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '50ms'
AS $$
DECLARE
  worth_a_wait constant integer := 4;
  most_at_once constant integer := 50;
  note constant text := 'Empty. idempotency_cleanup has waited in vain to drop it.';
  present text := lpad(to_hex((extract(epoch FROM now()) * 1000)::bigint), 12, '0');
  unused regclass[] := '{}'; -- the empty partitions, newest first
  partition regclass;
  waits boolean;
  found_keys boolean;
  -- An older snapshot or a policy could hide a row, which would then be dropped with the partition.
  can_move boolean := current_setting('transaction_isolation') = 'read committed'
    AND NOT row_security_active(keys)
    AND (SELECT partdefid <> 0 FROM pg_partitioned_table WHERE partrelid = keys);
  only_few_cases text := $query$
    SELECT count(*) BETWEEN 1 AND 100
      AND bool_and(expires_at = 'infinity' AND state = 'in_progress')
    FROM (SELECT expires_at, state FROM %s ORDER BY expires_at LIMIT 101) AS first$query$;
  moves boolean := false;
  cases jsonb;
  columns text := (
    SELECT string_agg(quote_ident(attname), ', ')
    FROM pg_attribute
    WHERE attrelid = keys AND attnum > 0 AND NOT attisdropped AND attgenerated = '');
BEGIN
  FOR partition IN
    SELECT oid
    FROM pg_inherits
    JOIN pg_class ON oid = inhrelid,
      substring(pg_get_expr(relpartbound, 0) FROM 'TO [(]''(.{36})') AS ends
    WHERE inhparent = keys AND relkind = 'r' AND ends::uuid <= rpad(present, 32, '0')::uuid
    AND pg_has_role(relowner, 'USAGE')
    ORDER BY ends::uuid DESC
  LOOP
    IF can_move THEN
      EXECUTE format(only_few_cases, partition) INTO moves;
    END IF;
    IF moves OR pg_relation_size(partition) = 0 THEN
      unused := unused || partition;
    END IF;
    EXIT WHEN cardinality(unused) = most_at_once;
  END LOOP;
  IF unused = '{}' THEN
    RETURN;
  END IF;

  waits := wait_ms > 0 AND cardinality(unused) >= worth_a_wait AND NOT EXISTS (
    SELECT FROM unnest(unused[:worth_a_wait]) AS oid WHERE obj_description(oid, 'pg_class') = note);
  IF waits THEN
    EXECUTE format('COMMENT ON TABLE %s IS %L', unused[1], note);
  END IF;

  BEGIN
    PERFORM set_config('lock_timeout', wait_ms::text, true);
    EXECUTE format('LOCK TABLE ONLY %s IN ACCESS EXCLUSIVE MODE %s',
      keys, CASE WHEN NOT waits THEN 'NOWAIT' END);
    SET LOCAL lock_timeout = '50ms';
    FOREACH partition IN ARRAY unused LOOP
      EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', partition);
      -- Check again under the lock. A key goes to the partition of the time in its UUID, so a retry
      -- with an old key may have just added a row.
      IF can_move THEN
        EXECUTE format(only_few_cases, partition) INTO moves;
      END IF;
      IF moves THEN
        SET CONSTRAINTS ALL IMMEDIATE; -- the cleanup runs as the owner, who cannot defer a check
        -- A logical subscriber needs this DELETE, because it does not learn of the DROP.
        EXECUTE format($query$
          WITH moved AS (DELETE FROM %s RETURNING *)
          SELECT jsonb_agg(moved.*) FROM moved$query$, partition)
        INTO cases;
        EXECUTE format('DROP TABLE %s', partition);
        EXECUTE format($query$
          INSERT INTO %1$s (%2$s) OVERRIDING SYSTEM VALUE
          SELECT %2$s FROM jsonb_populate_recordset(NULL::%1$s, $1)$query$, keys, columns)
        USING cases;
        CONTINUE;
      END IF;
      EXECUTE format('SELECT EXISTS (SELECT FROM %s)', partition)
      INTO found_keys;
      -- A key that the caller's snapshot does not see still shows in the size of the partition.
      IF NOT found_keys AND pg_relation_size(partition) = 0 THEN
        EXECUTE format('DROP TABLE %s', partition);
      END IF;
    END LOOP;
  EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    NULL;
      -- We could not lock the table of keys or a partition, so nothing is dropped. If we waited,
      -- the COMMENT ON the newest empty partition stays, and records that the wait failed. Later
      -- cleanups do not wait while one of the four newest empty partitions has that comment.
  END;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
  NULL; -- another cleanup is at work
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_drop_partitions(regclass, integer) IS
'Internal: drops up to 50 empty partitions of the past, and waits up to wait_ms for running '
'requests if four have piled up since it last waited.';
