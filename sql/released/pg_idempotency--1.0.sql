-- The SQL interface. The extension holds code only. The table idempotency_keys belongs to the migrations of the application, in the schema of
-- the extension.
\echo Use "CREATE EXTENSION pg_idempotency" to load this file. \quit

-- Keys.

CREATE FUNCTION idempotency_begin(
  principal_id uuid,
  key uuid,
  action text,
  request_sha256 bytea,
  ttl interval DEFAULT NULL,
  at timestamptz DEFAULT NULL,
  OUT outcome text,
  OUT response_status smallint,
  OUT response_body jsonb,
  OUT resource_id uuid,
  OUT expires_at timestamptz
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_begin';

COMMENT ON FUNCTION idempotency_begin IS
'Claims an idempotency key for this transaction. outcome is started (run the operation, then call idempotency_complete), replay (send the stored response), reuse (the key belongs to another request) or in_progress.';

CREATE FUNCTION idempotency_complete(
  principal_id uuid,
  key uuid,
  response_status integer,
  response_body jsonb DEFAULT NULL,
  resource_id uuid DEFAULT NULL
)
RETURNS jsonb
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_complete';

COMMENT ON FUNCTION idempotency_complete IS
'Stores the final response of a key that this transaction started: a success, or a final error after you rolled the effect back to a savepoint. Returns the body as stored. Send exactly that to the client.';

CREATE FUNCTION idempotency_save_final(
  principal_id uuid,
  key uuid,
  action text,
  request_sha256 bytea,
  response_status integer,
  response_body jsonb DEFAULT NULL,
  resource_id uuid DEFAULT NULL,
  ttl interval DEFAULT NULL,
  at timestamptz DEFAULT NULL,
  OUT outcome text,
  OUT response_status smallint,
  OUT response_body jsonb,
  OUT resource_id uuid,
  OUT expires_at timestamptz
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_save_final';

COMMENT ON FUNCTION idempotency_save_final IS
'Stores a final error after you rolled back the whole transaction. Another request with the key may have been faster: send the response that this function returns.';

CREATE FUNCTION idempotency_key(VARIADIC parts text[])
RETURNS uuid
LANGUAGE c IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'idempotency_key';

COMMENT ON FUNCTION idempotency_key IS
'Makes a key from other values, such as idempotency_key(''stripe'', event_id). The same values always give the same key.';

-- HTTP requests.

CREATE FUNCTION idempotency_begin_request(
  principal_id uuid,
  key text,
  action text,
  request_sha256 bytea,
  location text DEFAULT NULL,
  correlation_id text DEFAULT NULL,
  ttl interval DEFAULT NULL,
  at timestamptz DEFAULT NULL,
  OUT status integer,
  OUT headers json,
  OUT body text
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_begin_request';

COMMENT ON FUNCTION idempotency_begin_request IS
'Begins an HTTP request. key is the value of the header Idempotency-Key. If status is null, run the operation, then call idempotency_end_request. Otherwise send this response. An error with a JSON object as its detail has the response there.';

CREATE FUNCTION idempotency_end_request(
  principal_id uuid,
  key text,
  status integer,
  body text DEFAULT NULL,
  one_time_secret boolean DEFAULT false,
  resource_id uuid DEFAULT NULL,
  location text DEFAULT NULL,
  OUT stored boolean,
  OUT headers json,
  OUT body text
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_end_request';

COMMENT ON FUNCTION idempotency_end_request IS
'Ends an HTTP request with the response of its operation. If the status is an error, roll the effect back to a savepoint first. If stored is true, COMMIT, else ROLLBACK. Then send the headers and the body that this function returns.';

CREATE FUNCTION idempotency_fingerprint(method text, path text, body bytea)
RETURNS bytea
LANGUAGE c IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'idempotency_fingerprint';

COMMENT ON FUNCTION idempotency_fingerprint(text, text, bytea) IS
'The SHA-256 of a request, to pass as request_sha256: the method in upper case, the path as sent and without its query, and the body as canonical JSON (RFC 8785). A body without a canonical form counts as it is.';

CREATE FUNCTION idempotency_fingerprint(method text, path text, body text DEFAULT NULL)
RETURNS bytea
LANGUAGE c IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'idempotency_fingerprint_of_text';

COMMENT ON FUNCTION idempotency_fingerprint(text, text, text) IS
'The same for a body that you have as text.';

-- Maintenance.

CREATE PROCEDURE idempotency_cleanup(batch_size integer DEFAULT NULL)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_cleanup';

COMMENT ON PROCEDURE idempotency_cleanup IS
'Deletes expired keys in batches and commits after each. For a partitioned table it adds partitions and empties expired ones. Runs with the rights of the owner of the table.';

-- idempotency_cleanup calls this with the rights of the owner of the table, and with search_path = pg_catalog, pg_temp.
CREATE FUNCTION idempotency_maintain_partition(keys regclass, at timestamptz, previous uuid, OUT reached uuid, OUT added integer, OUT emptied integer)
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
    EXECUTE format('CREATE TABLE %s (LIKE %s INCLUDING DEFAULTS INCLUDING CONSTRAINTS)', name, keys);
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

COMMENT ON FUNCTION idempotency_maintain_partition IS
'Part of idempotency_cleanup: adds, empties or drops the next partition after the one that ends with the key reached.';

CREATE FUNCTION idempotency_stats(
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
BEGIN
  SELECT sum(greatest(reltuples, 0)), sum(pg_table_size(oid)), sum(pg_indexes_size(oid)) INTO keys, table_bytes, index_bytes
  FROM pg_class WHERE relkind = 'r' AND (oid = name OR oid IN (SELECT relid FROM pg_partition_tree(name)));
  EXECUTE format('SELECT count(*), min(expires_at) FROM (SELECT expires_at FROM %s WHERE expires_at <= now() ORDER BY expires_at LIMIT 10000) AS k', name)
  INTO expired, earliest_expiry;
END
$$;

COMMENT ON FUNCTION idempotency_stats IS
'How many keys there are (estimated by the last ANALYZE), how many of them have expired (counted up to 10,000) and since when, and their size.';

CREATE VIEW idempotency_waiting WITH (security_invoker = true) AS
SELECT
  waiting.pid,
  activity.usename AS role,
  activity.application_name,
  activity.client_addr,
  waiting.waitstart AS waiting_since,
  pg_catalog.pg_blocking_pids(waiting.pid) AS blocked_by,
  activity.query
FROM pg_catalog.pg_locks AS waiting
JOIN pg_catalog.pg_stat_activity AS activity ON activity.pid = waiting.pid
WHERE waiting.locktype = 'transactionid'
AND NOT waiting.granted
AND activity.datname = pg_catalog.current_database()
AND activity.backend_xid IS NULL -- begin waits before it writes
AND EXISTS (
  SELECT FROM pg_catalog.pg_locks AS used
  JOIN pg_catalog.pg_class AS keys ON keys.oid = used.relation AND keys.relname = 'idempotency_keys'
  WHERE used.pid = waiting.pid
);

COMMENT ON VIEW idempotency_waiting IS
'Sessions of this database that wait in idempotency_begin, and the sessions that block them.';

CREATE FUNCTION idempotency_schedule_cleanup()
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  command text := (SELECT format('CALL %I.idempotency_cleanup(NULL::integer)', nspname)
    FROM pg_extension JOIN pg_namespace AS n ON n.oid = extnamespace WHERE extname = 'pg_idempotency');
  cron_version text := (SELECT extversion FROM pg_extension WHERE extname = 'pg_cron');
  cron_database text := (SELECT setting FROM pg_settings WHERE name = 'cron.database_name');
  seconds integer := extract(epoch FROM coalesce(current_setting('idempotency.cleanup_interval', true), '5min')::interval);
  -- pg_cron knows seconds since version 1.5.
  has_seconds boolean := coalesce(string_to_array(substring(cron_version FROM '^[0-9.]+'), '.')::integer[] >= '{1,5}', true);
  schedule text := CASE
    WHEN seconds < 60 AND has_seconds THEN seconds || ' seconds'
    WHEN seconds = 86400 THEN '0 0 * * *'
    WHEN seconds % 3600 = 0 AND 86400 % seconds = 0 THEN format('0 */%s * * *', seconds / 3600)
    WHEN seconds % 60 = 0 AND 3600 % seconds = 0 THEN format('*/%s * * * *', seconds / 60)
  END;
BEGIN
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

COMMENT ON FUNCTION idempotency_schedule_cleanup IS
'Runs idempotency_cleanup every idempotency.cleanup_interval, as the pg_cron job idempotency_cleanup. Returns its job id. cron.unschedule(''idempotency_cleanup'') ends it.';

REVOKE ALL ON FUNCTION idempotency_begin, idempotency_complete, idempotency_save_final, idempotency_key, idempotency_begin_request,
  idempotency_end_request, idempotency_fingerprint(text, text, bytea), idempotency_fingerprint(text, text, text),
  idempotency_stats, idempotency_schedule_cleanup FROM PUBLIC;
REVOKE ALL ON PROCEDURE idempotency_cleanup FROM PUBLIC;
