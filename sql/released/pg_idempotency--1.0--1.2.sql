-- Version 1.2 adds functions, and improves some of 1.0. They keep their names, arguments, results, grants and C symbols, so programs and sessions that know
-- only 1.0 go on working.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit

-- An older commit had other functions under the same version.
DO $$
BEGIN
  IF to_regprocedure('@extschema@.idempotency_begin_request(uuid, text, text, bytea, text, text, interval, timestamptz)') IS NULL THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'the functions of pg_idempotency are older than version 1.0',
      DETAIL = 'They come from a commit before the first release.', HINT = 'Run migrations/migrate up, which replaces them and keeps the keys.';
  END IF;
END
$$;

CREATE FUNCTION idempotency_version()
RETURNS text
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  SELECT extversion FROM pg_extension WHERE extname = 'pg_idempotency'
$$;

COMMENT ON FUNCTION idempotency_version IS
'The version of the functions in this database.';

CREATE FUNCTION idempotency_setting(name text)
RETURNS text
LANGUAGE c STABLE AS 'MODULE_PATHNAME', 'idempotency_setting';

COMMENT ON FUNCTION idempotency_setting IS
'The value of a setting as the functions use it, such as idempotency_setting(''key_ttl''). You can cast a duration to interval. A value that is not valid is an error.';

CREATE FUNCTION idempotency_configure(name text, value text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- Any function in C loads the library, which checks the value. Everybody may call this one, and it reads no setting.
  EXECUTE format('SELECT %I.idempotency_key_of_header(NULL)',
    (SELECT nspname FROM pg_extension JOIN pg_namespace AS n ON n.oid = extnamespace WHERE extname = 'pg_idempotency'));
  EXECUTE format('ALTER DATABASE %I SET idempotency.%I = %L', current_database(), name, value);
  PERFORM set_config('idempotency.' || name, value, false);
END
$$;

COMMENT ON FUNCTION idempotency_configure IS
'Stores a setting for this database, such as idempotency_configure(''key_ttl'', ''2 days''). It holds in new sessions and in this one. Only the owner of the database can do that.';

CREATE FUNCTION idempotency_end_with_headers(
  principal_id uuid,
  key text,
  status integer,
  body text DEFAULT NULL,
  one_time_secret boolean DEFAULT false,
  resource_id uuid DEFAULT NULL,
  location text DEFAULT NULL,
  headers json DEFAULT '{}',
  OUT stored boolean,
  OUT headers json,
  OUT body text
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_end_with_headers';

COMMENT ON FUNCTION idempotency_end_with_headers IS
'Like idempotency_end_request, for any text: pages, redirects and plain text too. headers are those that the operation set, such as {"Content-Type": "text/html"}. A retry gets the same status, headers and body.';

CREATE FUNCTION idempotency_find_request(
  principal_id uuid,
  key text,
  request_sha256 bytea DEFAULT NULL,
  location text DEFAULT NULL,
  correlation_id text DEFAULT NULL,
  at timestamptz DEFAULT NULL,
  OUT status integer,
  OUT headers json,
  OUT body text
)
LANGUAGE c STABLE AS 'MODULE_PATHNAME', 'idempotency_find_request';

COMMENT ON FUNCTION idempotency_find_request IS
'Looks a key up, like idempotency_begin_request, but claims nothing and waits for nobody. Works on a standby too. A null status means that no response is committed: the request may be unknown, or still running. Without request_sha256, any request with the key is found.';

CREATE FUNCTION idempotency_key_of_header(value text)
RETURNS uuid
LANGUAGE c STABLE AS 'MODULE_PATHNAME', 'idempotency_key_of_header';

COMMENT ON FUNCTION idempotency_key_of_header IS
'The key that a header Idempotency-Key means, or null if the header is not valid.';

-- They need the rights of their caller on the table. So a role that may call those of 1.0 can use them at once.
GRANT EXECUTE ON FUNCTION idempotency_version, idempotency_setting, idempotency_configure, idempotency_end_with_headers,
  idempotency_find_request, idempotency_key_of_header TO PUBLIC;

-- Its partitions keep the compression of the table.
CREATE OR REPLACE FUNCTION idempotency_maintain_partition(keys regclass, at timestamptz, previous uuid, OUT reached uuid, OUT added integer, OUT emptied integer)
LANGUAGE plpgsql
AS $$
DECLARE
  -- A partition has the keys of some time. A UUIDv7 begins with that time: 48 bits of milliseconds.
  moment bigint := extract(epoch FROM at) * 1000;
  length bigint := extract(epoch FROM current_setting('idempotency.partition_interval')::interval) * 1000;
  starts bigint := greatest(('x' || left(replace(previous::text, '-', ''), 12))::bit(48)::bigint, moment / length * length);
  bounds uuid[] := ARRAY(SELECT rpad(lpad(to_hex(time), 12, '0'), 32, '0') FROM unnest(ARRAY[moment, starts, (starts / length + 1) * length]) AS time);
  partition regclass;
  name text := keys || to_char(to_timestamp(starts / 1000) AT TIME ZONE 'UTC', '_YYYYMMDDHH24MISS');
  found_keys boolean;
BEGIN
  added := 0;
  emptied := 0;
  SELECT oid, ends INTO partition, reached
  FROM pg_inherits JOIN pg_class ON oid = inhrelid, left(split_part(pg_get_expr(relpartbound, oid), 'TO (''', 2), 36) AS ends
  WHERE inhparent = keys AND ends COLLATE "C" > previous::text
  ORDER BY ends COLLATE "C" LIMIT 1;

  IF partition IS NULL AND starts < moment + 2 * length THEN
    -- Created apart and attached: CREATE TABLE ... PARTITION OF would lock the table against requests.
    EXECUTE format('CREATE TABLE %s (LIKE %s INCLUDING DEFAULTS INCLUDING CONSTRAINTS INCLUDING COMPRESSION)', name, keys);
    IF to_regclass(keys || '_default') IS NOT NULL THEN
      EXECUTE format('SELECT EXISTS (SELECT FROM %s_default WHERE key >= %L AND key < %L)', keys, bounds[2], bounds[3]) INTO found_keys;
      IF found_keys THEN
        EXECUTE format('LOCK TABLE %s_default IN ACCESS EXCLUSIVE MODE', keys);
        EXECUTE format('WITH moved AS (DELETE FROM %s_default WHERE key >= %L AND key < %L RETURNING *) INSERT INTO %s SELECT * FROM moved',
          keys, bounds[2], bounds[3], name);
      END IF;
    END IF;
    EXECUTE format('ALTER TABLE %s ATTACH PARTITION %s FOR VALUES FROM (%L) TO (%L)', keys, name, bounds[2], bounds[3]);
    added := 1;
    reached := bounds[3];
  ELSIF reached <= bounds[1] THEN
    EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE expires_at > %L)', partition, at) INTO found_keys;
    IF found_keys THEN
      RETURN;
    END IF;
    -- Emptying it frees the space at once. Dropping it needs a moment without any request, since they lock all partitions.
    IF pg_relation_size(partition) = 0 THEN
      EXECUTE format('LOCK TABLE ONLY %s IN ACCESS EXCLUSIVE MODE', keys);
    END IF;
    EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', partition);
    EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE expires_at > %L)', partition, at) INTO found_keys; -- of a late retry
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

-- Its errors name the setting and the version of pg_cron.
CREATE OR REPLACE FUNCTION idempotency_schedule_cleanup()
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home text := (SELECT quote_ident(nspname) FROM pg_extension JOIN pg_namespace AS n ON n.oid = extnamespace WHERE extname = 'pg_idempotency');
  command text := format('CALL %s.idempotency_cleanup(NULL::integer)', home);
  cron_version text := (SELECT extversion FROM pg_extension WHERE extname = 'pg_cron');
  cron_database text := (SELECT setting FROM pg_settings WHERE name = 'cron.database_name');
  -- pg_cron knows seconds since version 1.5. In another database, it has the version that the server offers.
  has_seconds boolean := string_to_array(substring(
    coalesce(cron_version, (SELECT default_version FROM pg_available_extensions WHERE name = 'pg_cron'), '1.5') FROM '^[0-9.]+'), '.')::integer[] >= '{1,5}';
  seconds integer;
  schedule text;
BEGIN
  EXECUTE format('SELECT extract(epoch FROM %s.idempotency_setting(''cleanup_interval'')::interval)', home) INTO seconds;
  schedule := CASE
    WHEN seconds < 60 AND has_seconds THEN seconds || ' seconds'
    WHEN seconds = 86400 THEN '0 0 * * *'
    WHEN seconds % 3600 = 0 AND 86400 % seconds = 0 THEN format('0 */%s * * *', seconds / 3600)
    WHEN seconds % 60 = 0 AND 3600 % seconds = 0 THEN format('*/%s * * * *', seconds / 60)
  END;
  IF schedule IS NULL THEN
    RAISE 'idempotency.cleanup_interval has no cron schedule' USING ERRCODE = 'invalid_parameter_value',
      DETAIL = format('It is %s seconds.', seconds),
      HINT = CASE WHEN has_seconds THEN 'Set it to 1 to 59 seconds,' ELSE 'Set it to' END ||
        ' a number of minutes that divides an hour, or a number of hours that divides a day.';
  END IF;
  IF cron_version IS NULL THEN
    RAISE 'extension pg_cron is not installed in this database' USING ERRCODE = 'undefined_object',
      DETAIL = 'The scheduled cleanup is a job of pg_cron. CALL idempotency_cleanup() works without it.',
      HINT = CASE
        WHEN cron_database = current_database() THEN 'CREATE EXTENSION pg_cron;'
        WHEN cron_database IS NOT NULL THEN format('Run this in the database %I: SELECT cron.schedule_in_database(%L, %L, %L, %L, username => %L);',
          cron_database, 'idempotency_cleanup ' || current_database(), schedule, command, current_database(), CURRENT_USER)
        ELSE format('Install postgresql-%s-cron, add pg_cron to shared_preload_libraries, set cron.database_name to this database, restart the server, and run CREATE EXTENSION pg_cron.',
          current_setting('server_version_num')::integer / 10000)
      END;
  END IF;
  IF NOT has_schema_privilege('cron', 'USAGE') THEN
    RAISE 'permission denied for schema cron' USING ERRCODE = 'insufficient_privilege',
      HINT = format('Run this as a superuser: GRANT USAGE ON SCHEMA cron TO %I;', CURRENT_USER);
  END IF;
  IF NOT (SELECT rolcanlogin FROM pg_roles WHERE rolname = CURRENT_USER) THEN
    RAISE 'role "%" cannot log in', CURRENT_USER USING ERRCODE = 'object_not_in_prerequisite_state',
      DETAIL = 'pg_cron runs a job in a session of the role that scheduled it.',
      HINT = 'Schedule the cleanup as a role with LOGIN that is a member of idempotency_worker.';
  END IF;
  -- pg_cron would keep an old job switched off, or in another database.
  PERFORM cron.unschedule(jobid) FROM cron.job
  WHERE jobname = 'idempotency_cleanup' AND username = CURRENT_USER AND NOT (active AND database = current_database());
  RETURN cron.schedule('idempotency_cleanup', schedule, command);
END
$$;

CREATE OR REPLACE FUNCTION idempotency_stats(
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
  name regclass := (SELECT format('%I.idempotency_keys', nspname)::regclass FROM pg_extension JOIN pg_namespace AS n ON n.oid = extnamespace WHERE extname = 'pg_idempotency');
  until timestamptz := now();
  step interval := '5 minutes';
  began timestamptz;
  found bigint;
  earliest timestamptz;
BEGIN
  SELECT sum(greatest(reltuples, 0)), sum(pg_table_size(oid)), sum(pg_indexes_size(oid)) INTO keys, table_bytes, index_bytes
  FROM pg_class WHERE relkind = 'r' AND (oid = name OR oid IN (SELECT relid FROM pg_partition_tree(name)));
  expired := 0;
  -- Back from now in growing steps, as the cleanup does: an old transaction keeps the index entries of deleted keys, which take long to read.
  WHILE until > '-infinity' LOOP
    began := clock_timestamp();
    EXECUTE format('SELECT count(*), min(expires_at) FROM (SELECT expires_at FROM %s WHERE expires_at > $1 AND expires_at <= $2 ORDER BY expires_at LIMIT $3) AS k', name)
    INTO found, earliest USING CASE WHEN step < '1 year' THEN until - step ELSE '-infinity' END, until, greatest(10000 - expired, 1);
    EXIT WHEN found = 0 AND clock_timestamp() - began > '100 milliseconds';
    expired := least(expired + found, 10000);
    earliest_expiry := coalesce(earliest, earliest_expiry);
    until := CASE WHEN step < '1 year' THEN until - step ELSE '-infinity' END;
    step := step * 2;
  END LOOP;
END
$$;
