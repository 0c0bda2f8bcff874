-- The part of the cleanup that adds and empties partitions. Only the extension has it.

-- idempotency_cleanup calls this function with the privileges of the table's owner, and with
-- search_path = pg_catalog, pg_temp. The columns of its result are released, so it reports the open
-- cases of an emptied partition in the setting idempotency_cleanup.open_cases.
CREATE FUNCTION @extschema@.idempotency_maintain_partition(
  keys regclass, at timestamptz, previous uuid,
  OUT reached uuid, OUT added integer, OUT emptied integer)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
DECLARE
  -- A partition holds the keys of one interval of time, because a UUIDv7 begins with its time: 48
  -- bits of milliseconds.
  moment bigint := extract(epoch FROM at) * 1000;
  length bigint :=
    extract(epoch FROM current_setting('idempotency.partition_interval')::interval) * 1000;
  starts bigint := greatest(
    ('x' || left(replace(previous::text, '-', ''), 12))::bit(48)::bigint,
    moment / length * length);
  bounds uuid[] := ARRAY(
    SELECT rpad(lpad(to_hex(time), 12, '0'), 32, '0')
    FROM unnest(ARRAY[moment, starts, (starts / length + 1) * length, moment / length * length])
      AS time);
  -- Partitions are added a day ahead, because the next cleanup may be a day away. But we look at
  -- most 24 intervals ahead, so that a short partition_interval does not create too many
  -- partitions.
  horizon bigint := moment + least(24 * 60 * 60 * 1000, 24 * length) + 2 * length;
  -- A UUIDv7 begins with a timestamp, so a time can be written as the lowest UUID of that time.
  -- present is now. new_from and new_to are the bounds of a new partition. end_of_past is where the
  -- past intervals end and the present interval begins.
  present uuid := bounds[1];
  new_from uuid := greatest(bounds[2], previous);
  new_to uuid := bounds[3];
  end_of_past uuid := bounds[4];
  -- With publish_via_partition_root, subscribers do not get the TRUNCATE of a partition. A key that
  -- stayed on a subscriber would stop replication when a client used that key again. So in a
  -- published table, every key counts as needed, and we truncate no partition that has keys.
  is_published boolean := EXISTS (
    SELECT FROM pg_publication AS p, pg_class AS c
    WHERE c.oid = keys AND pubviaroot
    AND (puballtables
      OR p.oid IN (SELECT prpubid FROM pg_publication_rel WHERE prrelid = keys)
      OR p.oid IN (SELECT pnpubid FROM pg_publication_namespace WHERE pnnspid = relnamespace)));
  needed_after timestamptz := CASE WHEN is_published THEN '-infinity' ELSE at END;
  partition regclass;
  is_ours boolean;
  new_partition regclass;
  home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = keys);
  align_access text := format('SELECT %s.idempotency_install_partition_access($1)', home);
  name text := keys || to_char(to_timestamp(starts / 1000) AT TIME ZONE 'UTC', '_YYYYMMDDHH24MISS');
  found_keys boolean;
  open_cases bigint;
  begins uuid;
  wait_timeout interval;
BEGIN
  added := 0;
  emptied := 0;
  -- Once per cleanup, because a privilege of the table may have been granted or revoked since.
  IF previous = '00000000-0000-0000-0000-000000000000' THEN
    EXECUTE align_access USING keys;
  END IF;
  SELECT oid, nullif(left(split_part(bound, 'FROM (''', 2), 36), ''), ends,
    pg_has_role(relowner, 'USAGE')
  INTO partition, begins, reached, is_ours
  FROM pg_inherits
  JOIN pg_class ON oid = inhrelid,
    pg_get_expr(relpartbound, oid) AS bound,
    left(split_part(bound, 'TO (''', 2), 36) AS ends
  WHERE inhparent = keys AND ends COLLATE "C" > previous::text
  ORDER BY ends COLLATE "C"
  LIMIT 1;

  -- There is a gap before the next partition: an earlier cleanup skipped an interval, because the
  -- default partition had a key in that interval. Such a key comes from a client with a wrong
  -- clock, and has usually expired before the interval begins, so we try again to fill the gap.
  IF begins > greatest(new_from, present) THEN
    new_to := least(new_to, begins);
    partition := NULL;
    reached := NULL;
  END IF;

  IF partition IS NULL AND starts < horizon THEN
    -- We read the default partition through the table, because it may belong to another role.
    EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE key >= %L AND key < %L)',
      keys, new_from, new_to)
    INTO found_keys;
    -- If the default partition has keys of this interval, we leave them there and add no partition.
    -- Requests would have to wait while the keys move, and a statement that has waited would look
    -- for its key in the old place.
    IF found_keys THEN
      reached := new_to;
      RETURN;
    END IF;

    -- The partition is created first and then attached, because CREATE TABLE ... PARTITION OF would
    -- lock the table against requests.
    EXECUTE format(
      'CREATE TABLE %s (LIKE %s INCLUDING DEFAULTS INCLUDING CONSTRAINTS INCLUDING COMPRESSION)',
      name, keys);
    new_partition := name;

    EXECUTE format('SELECT %s.idempotency_install_revoke($1)', home) USING new_partition;

    -- ATTACH locks the default partition. If requests use the default partition without a pause,
    -- the cleanup's short lock_timeout always runs out. So we wait longer if the new partition is
    -- for the present or the next interval.
    IF starts <= moment + length THEN
      EXECUTE format('SELECT %s.idempotency_setting(''wait_timeout''::text)', home)
      INTO wait_timeout;
      PERFORM set_config('lock_timeout',
        ceil(1000 * extract(epoch FROM least('1 second', wait_timeout / 2)))::text, true);
    END IF;
    EXECUTE format('ALTER TABLE %s ATTACH PARTITION %s FOR VALUES FROM (%L) TO (%L)',
      keys, new_partition, new_from, new_to);
    EXECUTE align_access USING keys;
    added := 1;
    reached := new_to;
  -- We may not empty a partition of another role, so the cleanup deletes its keys in batches.
  ELSIF is_ours AND reached <= present AND pg_relation_size(partition) > 0 THEN
    EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE expires_at > %L)', partition, needed_after)
    INTO found_keys;
    IF found_keys THEN
      RETURN;
    END IF;

    -- Counting reads the whole partition, so we do it before we lock requests out. The condition is
    -- that of idempotency_state_of_attempt, for a key that has expired and so cannot be running.
    EXECUTE format($query$
      SELECT count(*)
      FROM %s
      WHERE response_status = @STATUS_MARKED@ AND state = 'in_progress'
      AND NOT response_body @? '$.first_status ? (@ < 500 && @ != 408)'$query$, partition)
    INTO open_cases;

    -- TRUNCATE frees the space at once, and only requests that use this partition have to wait.
    EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', partition);
    -- Check again under the lock. A key goes to the partition of the time in its UUID, so a retry
    -- with an old key may have just added a row.
    EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE expires_at > %L)', partition, needed_after)
    INTO found_keys;
    IF NOT found_keys THEN
      EXECUTE format('TRUNCATE %s', partition);
      emptied := 1;
      PERFORM set_config('idempotency_cleanup.open_cases', open_cases::text, true);
    END IF;
  END IF;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
  -- We did not get a lock, because requests or a dump are in the way. They probably block the other
  -- expired partitions too, and each wait for a lock holds up requests. So we leave emptying those
  -- partitions to the next cleanup.
  reached := CASE WHEN partition IS NOT NULL THEN greatest(reached, end_of_past) END;
WHEN check_violation THEN
  reached := new_to;
    -- ATTACH has failed, because a key of this interval was just inserted into the default
    -- partition. So we skip the interval.
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_maintain_partition(regclass, timestamptz, uuid) IS
'Internal: adds or empties the next partition after the one that ends with the key reached.';
