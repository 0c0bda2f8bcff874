-- idempotency_stats() reports the number and the size of the keys. Both installations have it.

CREATE FUNCTION @extschema@.idempotency_stats(
  OUT keys bigint,
  OUT expired bigint,
  OUT earliest_expiry timestamptz,
  OUT table_bytes bigint,
  OUT index_bytes bigint
)
LANGUAGE plpgsql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
  name regclass := home || '.idempotency_keys';
  until timestamptz := now();
  step interval := '5 minutes';
  give_up_at timestamptz := clock_timestamp() + interval '2 seconds';
  found bigint;
  earliest timestamptz;
BEGIN
  -- reltuples is negative until the first ANALYZE.
  SELECT sum(CASE WHEN reltuples < 0 THEN pg_stat_get_live_tuples(oid) ELSE reltuples END),
    sum(pg_table_size(oid)), sum(pg_indexes_size(oid))
  INTO keys, table_bytes, index_bytes
  FROM pg_class
  WHERE relkind = 'r' AND (oid = name OR oid IN (SELECT relid FROM pg_partition_tree(name)));
  expired := 0;
  -- Count the expired keys backwards from now, in growing steps, as the cleanup does. An old
  -- transaction keeps the index entries of deleted keys, which are slow to read. They are the
  -- oldest entries, so we reach them last, and can give up between two steps.
  WHILE until > '-infinity' LOOP
    EXECUTE format(
      'SELECT count(*), min(expires_at) FROM ('
        'SELECT expires_at FROM %s WHERE expires_at > $1 AND expires_at <= $2 '
        'ORDER BY expires_at LIMIT $3) AS k',
      name)
    INTO found, earliest
    USING
      CASE WHEN step < '1 year' THEN until - step ELSE '-infinity' END,
      until,
      greatest(10000 - expired, 1);
    expired := least(expired + found, 10000);
    earliest_expiry := coalesce(earliest, earliest_expiry);
    until := CASE WHEN step < '1 year' THEN until - step ELSE '-infinity' END;
    step := step * 2;
    IF until > '-infinity' AND clock_timestamp() > give_up_at THEN
      RAISE WARNING 'could not count the expired idempotency keys in time' USING
        DETAIL = 'Their index is slow to read, as when an old transaction keeps many deleted keys.',
        HINT = 'End that transaction, and run VACUUM on the table idempotency_keys.';
      expired := CASE expired WHEN 10000 THEN expired END;
      earliest_expiry := NULL;
      EXIT;
    END IF;
  END LOOP;

  -- Citus keeps the rows in shards, so we add up the shards. The two IFs are nested, because a
  -- query on pg_dist_partition cannot be planned without Citus.
  IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
    IF EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = name) THEN
      SELECT sum(greatest(sizes[1], 0)), sum(sizes[2]), sum(sizes[3])
      INTO keys, table_bytes, index_bytes
      FROM run_command_on_shards(name, -- a Citus worker has its own search path, so qualify names
        'SELECT ARRAY[reltuples::pg_catalog.int8, '
          'pg_catalog.pg_table_size(oid), pg_catalog.pg_indexes_size(oid)] '
        'FROM pg_catalog.pg_class WHERE oid OPERATOR(pg_catalog.=) %L::pg_catalog.regclass',
        parallel => false) AS shard,
        CAST(shard.result AS bigint[]) AS sizes;
    END IF;
  END IF;
END
$$;
