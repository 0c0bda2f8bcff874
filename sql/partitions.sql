-- The part of the cleanup that maintains a partitioned table. Only the extension has it.

-- idempotency_cleanup calls this with the privileges of the owner of the table, and with
-- search_path = pg_catalog, pg_temp.
CREATE FUNCTION idempotency_maintain_partition(
  keys regclass, at timestamptz, previous uuid,
  OUT reached uuid, OUT added integer, OUT emptied integer)
LANGUAGE plpgsql
AS $$
DECLARE
  -- A partition has the keys of some time. A UUIDv7 begins with that time: 48 bits of milliseconds.
  moment bigint := extract(epoch FROM at) * 1000;
  length bigint :=
    extract(epoch FROM current_setting('idempotency.partition_interval')::interval) * 1000;
  starts bigint := greatest(
    ('x' || left(replace(previous::text, '-', ''), 12))::bit(48)::bigint,
    moment / length * length);
  bounds uuid[] := ARRAY(
    SELECT rpad(lpad(to_hex(time), 12, '0'), 32, '0')
    FROM unnest(ARRAY[moment, starts, (starts / length + 1) * length]) AS time);
  partition regclass;
  default_partition regclass := (
    SELECT nullif(partdefid, 0) FROM pg_partitioned_table WHERE partrelid = keys);
  new_partition regclass;
  given record;
  name text := keys || to_char(to_timestamp(starts / 1000) AT TIME ZONE 'UTC', '_YYYYMMDDHH24MISS');
  found_keys boolean;
BEGIN
  added := 0;
  emptied := 0;
  SELECT oid, ends INTO partition, reached
  FROM pg_inherits
  JOIN pg_class ON oid = inhrelid,
    left(split_part(pg_get_expr(relpartbound, oid), 'TO (''', 2), 36) AS ends
  WHERE inhparent = keys AND ends COLLATE "C" > previous::text
  ORDER BY ends COLLATE "C"
  LIMIT 1;

  IF partition IS NULL AND starts < moment + 2 * length THEN
    -- Created apart and attached: CREATE TABLE ... PARTITION OF would lock the table against
    -- requests.
    EXECUTE format(
      'CREATE TABLE %s (LIKE %s INCLUDING DEFAULTS INCLUDING CONSTRAINTS INCLUDING COMPRESSION)',
      name, keys);
    new_partition := name;

    -- Default privileges must not show the responses to a role that cannot read them in the table.
    -- pg_dump needs those of the others.
    FOR given IN
      SELECT privilege_type, coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC') AS role
      FROM pg_class, aclexplode(relacl)
      WHERE oid = new_partition AND grantee <> relowner
      AND (NOT has_table_privilege(grantee, keys, privilege_type)
        OR (SELECT relrowsecurity FROM pg_class WHERE oid = keys)
          AND grantee NOT IN (SELECT oid FROM pg_roles WHERE rolbypassrls))
    LOOP
      EXECUTE format('REVOKE %s ON %s FROM %s', given.privilege_type, new_partition, given.role);
    END LOOP;

    IF default_partition IS NOT NULL THEN
      EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE key >= %L AND key < %L)',
        default_partition, bounds[2], bounds[3])
      INTO found_keys;
      IF found_keys THEN
        EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', default_partition);
        EXECUTE format(
          'WITH moved AS (DELETE FROM %s WHERE key >= %L AND key < %L RETURNING *) '
            'INSERT INTO %s SELECT * FROM moved',
          default_partition, bounds[2], bounds[3], new_partition);
      END IF;
    END IF;
    EXECUTE format('ALTER TABLE %s ATTACH PARTITION %s FOR VALUES FROM (%L) TO (%L)',
      keys, new_partition, bounds[2], bounds[3]);
    added := 1;
    reached := bounds[3];
  ELSIF reached <= bounds[1] THEN
    EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE expires_at > %L)', partition, at)
    INTO found_keys;
    IF found_keys THEN
      RETURN;
    END IF;

    -- Emptying it frees the space at once. Dropping it needs a moment without any request, since
    -- they lock all partitions.
    IF pg_relation_size(partition) = 0 THEN
      EXECUTE format('LOCK TABLE ONLY %s IN ACCESS EXCLUSIVE MODE', keys);
    END IF;
    EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', partition);
    EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE expires_at > %L)', partition, at)
    INTO found_keys; -- of a late retry
    IF NOT found_keys AND pg_relation_size(partition) = 0 THEN
      EXECUTE format('DROP TABLE %s', partition);
    ELSIF NOT found_keys THEN
      EXECUTE format('TRUNCATE %s', partition);
      emptied := 1;
      reached := previous;
    END IF;
  END IF;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
  -- Requests are in the way. The next cleanup tries again.
  reached := CASE WHEN partition IS NOT NULL THEN reached END;
END
$$;

COMMENT ON FUNCTION idempotency_maintain_partition IS
'Part of idempotency_cleanup: adds, empties or drops the next partition after the one that ends '
'with the key reached.';
