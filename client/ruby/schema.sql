-- pg_idempotency for a server on which nobody can install an extension. Run it as the owner of a new database: psql -d shop -f schema.sql
-- `migrations/migrate script` wrote it. `migrate up` goes on from here.
\set ON_ERROR_STOP on
BEGIN;
SET LOCAL client_min_messages = warning;
CREATE TABLE principals (
  id uuid PRIMARY KEY
);

COMMENT ON TABLE principals IS 'Who sends requests; idempotency keys are valid per principal.';

CREATE TABLE idempotency_keys (
  principal_id    uuid        NOT NULL REFERENCES principals (id) ON DELETE CASCADE,
  key             uuid        NOT NULL,
  action          text        NOT NULL,
  request_sha256  bytea       NOT NULL,
  state           text        NOT NULL DEFAULT 'in_progress' CHECK (state IN ('in_progress', 'completed')),
  response_status smallint,
  response_body   jsonb,
  resource_id     uuid,
  created_at      timestamptz NOT NULL DEFAULT now(),
  expires_at      timestamptz NOT NULL,
  PRIMARY KEY (principal_id, key)
);

CREATE INDEX ON idempotency_keys (expires_at);

-- Long responses take less time with lz4 than with PostgreSQL's own compression. Some servers are built without it.
DO $$
BEGIN
  ALTER TABLE idempotency_keys ALTER response_body SET COMPRESSION lz4;
EXCEPTION WHEN feature_not_supported THEN
  NULL;
END
$$;

COMMENT ON TABLE idempotency_keys IS 'Idempotency keys with the final response to each request. Written by the functions of pg_idempotency.';

-- Roles belong to the whole cluster: another database may have made them already.
DO $$
DECLARE
  role text;
BEGIN
  FOREACH role IN ARRAY ARRAY['idempotency_app', 'idempotency_worker'] LOOP
    BEGIN
      EXECUTE format('CREATE ROLE %I NOLOGIN', role);
    EXCEPTION
      WHEN duplicate_object OR unique_violation THEN
        NULL;
      WHEN insufficient_privilege THEN
        CONTINUE WHEN to_regrole(role) IS NULL; -- then only the owner of the table uses it
    END;
    EXECUTE format('GRANT SELECT ON idempotency_keys TO %I', role);
  END LOOP;
  IF to_regrole('idempotency_app') IS NOT NULL THEN
    GRANT INSERT, UPDATE, DELETE ON idempotency_keys TO idempotency_app;
  END IF;
END
$$;

-- The functions of pg_idempotency in PL/pgSQL, for servers on which nobody can install an extension. They have the same names, arguments and results,
-- and use the same table. `migrations/migrate portable` installs them, as the owner of the database. docs/operating.md lists the differences.
-- This file has the keys, the settings and the maintenance. portable_http.sql, portable_fingerprint.sql and shared.sql have the rest.

DO $$
BEGIN
  IF EXISTS (SELECT FROM pg_partitioned_table WHERE partrelid = 'public.idempotency_keys'::regclass) THEN
    RAISE feature_not_supported USING MESSAGE = 'the table idempotency_keys is partitioned', DETAIL = 'Only the extension maintains partitions.',
      HINT = 'Run migrations/migrate down with the folder migrations/partitioned first.';
  END IF;
END
$$;

-- Keys.

CREATE FUNCTION public.idempotency_require(argument text, value text) RETURNS void LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  IF value IS NULL THEN
    RAISE null_value_not_allowed USING MESSAGE = argument || ' must not be null', DETAIL = format('The function needs a value for the argument "%s".', argument),
      HINT = format('Pass a value, for example by name: %s => ...', argument);
  END IF;
END
$$;

-- Settings.

CREATE FUNCTION public.idempotency_version() RETURNS text LANGUAGE sql STABLE AS $$SELECT '1.3'$$;

-- Only a superuser can store settings that PostgreSQL does not know with ALTER DATABASE.
CREATE TABLE IF NOT EXISTS public.idempotency_settings (name text PRIMARY KEY, value text NOT NULL);
GRANT SELECT ON public.idempotency_settings TO PUBLIC;

-- The value of a setting. The first call in a session takes it from the table, or from the defaults, and keeps it for the session.
CREATE FUNCTION public.idempotency_setting(name text) RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  setting text := 'idempotency.' || name;
  defaults jsonb := '{"key_ttl": "1d", "key_format": "uuidv7", "wait_timeout": "10s", "cleanup_interval": "5min", "cleanup_batch_size": "1000", "response_limit": "64MB",
    "reuse_status": "422", "error_url": "about:blank"}';
  value text := nullif(current_setting(setting, true), '');
  is_valid boolean;
BEGIN
  IF NOT defaults ? name THEN
    RAISE undefined_object USING MESSAGE = format('there is no setting %s', setting), HINT = 'Pass the name without its prefix, such as ''key_ttl''.';
  ELSIF value IS NULL THEN
    value := set_config(setting, coalesce((SELECT s.value FROM public.idempotency_settings AS s WHERE s.name = idempotency_setting.name), defaults ->> name), false);
  END IF;
  value := btrim(value, E' \t\r\n');
  BEGIN
    CASE name
      WHEN 'key_format' THEN
        value := lower(value);
        is_valid := value IN ('uuidv7', 'uuid', 'text');
      WHEN 'cleanup_batch_size' THEN is_valid := value::integer > 0;
      WHEN 'reuse_status' THEN is_valid := value IN ('422', '409');
      WHEN 'error_url' THEN is_valid := value ~ '^\S+$';
      WHEN 'response_limit' THEN is_valid := pg_size_bytes(value) BETWEEN 1 AND 2147483647;
      ELSE
        IF value ~* '^[+]?[0-9.]+(e[-+]?[0-9]+)?$' THEN
          value := value::numeric || CASE name WHEN 'wait_timeout' THEN ' ms' ELSE ' s' END;
        END IF;
        is_valid := extract(epoch FROM value::interval) BETWEEN 1e-6 AND CASE name WHEN 'wait_timeout' THEN 2147483.647 WHEN 'cleanup_interval' THEN 86400 ELSE 2147483647 END;
    END CASE;
  EXCEPTION WHEN data_exception THEN
    is_valid := false;
  END;
  IF NOT is_valid THEN
    RAISE invalid_parameter_value USING MESSAGE = format('invalid value for the setting %s: "%s"', setting, current_setting(setting)),
      DETAIL = format('It must be %s.', CASE name WHEN 'key_format' THEN 'uuidv7, uuid or text' WHEN 'cleanup_batch_size' THEN 'a positive number'
        WHEN 'reuse_status' THEN '422 or 409' WHEN 'error_url' THEN 'a URL, such as https://example.com/errors#{code}'
        WHEN 'response_limit' THEN 'a size below 2 GB, such as 64MB' WHEN 'cleanup_interval' THEN 'a duration of at most one day' ELSE 'a duration, such as 36 hours' END),
      HINT = format('Set it to another value where you have set this one, for example: SELECT idempotency_configure(%L, %L);', name, defaults ->> name);
  END IF;
  RETURN value;
END
$$;

CREATE FUNCTION public.idempotency_configure(name text, value text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
BEGIN
  PERFORM public.idempotency_require('name', name);
  DELETE FROM public.idempotency_settings AS s WHERE s.name = name;
  IF value IS NOT NULL THEN
    INSERT INTO public.idempotency_settings VALUES (name, value) ON CONFLICT ON CONSTRAINT idempotency_settings_pkey DO UPDATE SET value = excluded.value;
  END IF;
  PERFORM set_config('idempotency.' || name, '', false), public.idempotency_setting(name);
  -- New sessions would prefer a value from ALTER DATABASE to that of the table.
  IF EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database AS d ON d.oid = setdatabase, unnest(setconfig) AS setting
    WHERE datname = current_database() AND setrole = 0 AND starts_with(setting, format('idempotency.%s=', name))) THEN
    EXECUTE format('ALTER DATABASE %I RESET idempotency.%I', current_database(), name);
  END IF;
END
$$;

-- PL/pgSQL cannot have an argument and a result of the same name, but a row can have such a column.
CREATE TYPE public.idempotency_begin_result AS (outcome text, response_status smallint, response_body jsonb, resource_id uuid, expires_at timestamptz);
CREATE TYPE public.idempotency_end_result AS (stored boolean, headers json, body text);

-- Claims a key. The primary key of the table is the lock: if another transaction is using the key, the INSERT waits until that one ends.
-- A row in progress has the status 0. Nobody can commit it, so a transaction that sees one has started that key itself.
CREATE FUNCTION public.idempotency_claim(principal uuid, id uuid, action text, sha256 bytea, ttl interval, at timestamptz, is_http boolean, correlation_id text)
RETURNS public.idempotency_begin_result LANGUAGE plpgsql AS $$
DECLARE
  result public.idempotency_begin_result;
  called_at timestamptz;
  ends_at timestamptz;
  lock_timeout text := current_setting('lock_timeout');
  has_no_limit boolean := lock_timeout = '0';
  wait_timeout text := CASE WHEN has_no_limit THEN ceil(extract(epoch FROM public.idempotency_setting('wait_timeout')::interval) * 1000)::text END;
  before timestamptz;
  stored record;
  error_message text;
  error_detail text;
  error_context text;
BEGIN
  IF principal IS NULL OR id IS NULL OR action IS NULL OR sha256 IS NULL THEN
    PERFORM public.idempotency_require('principal_id', principal::text), public.idempotency_require('key', id::text),
      public.idempotency_require('action', action), public.idempotency_require('request_sha256', sha256::text);
  ELSIF action = '' THEN
    RAISE invalid_parameter_value USING MESSAGE = 'action must not be empty', HINT = 'Pass the name of the operation, such as ''orders.create''.';
  ELSIF length(sha256) <> 32 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'request_sha256 must have 32 bytes', DETAIL = format('It has %s.', length(sha256)),
      HINT = 'Pass idempotency_fingerprint(method, path, body), or another SHA-256 value.';
  END IF;

  -- A row that is not visible yet belongs to a request that ran at the same time. It never counts as expired. So the clock is read after the row.
  SELECT k.created_at INTO before FROM public.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id;
  called_at := coalesce(at, clock_timestamp());
  ends_at := called_at + coalesce(ttl, make_interval(secs => extract(epoch FROM public.idempotency_setting('key_ttl')::interval)));
  IF NOT isfinite(called_at) THEN
    RAISE invalid_parameter_value USING MESSAGE = '"at" must be finite', HINT = 'Leave it out to use the server''s clock.';
  ELSIF ends_at <= called_at THEN
    RAISE invalid_parameter_value USING MESSAGE = 'ttl must be positive', HINT = 'Pass an interval such as ''24 hours'', or leave it out to use idempotency.key_ttl.';
  END IF;

  LOCK TABLE public.idempotency_keys IN ROW EXCLUSIVE MODE; -- so that the INSERT waits for keys only
  IF to_regprocedure('public.idempotency_check_completed()') IS NULL THEN
    RAISE serialization_failure USING MESSAGE = 'the functions of pg_idempotency were replaced at the same moment', HINT = 'Run the transaction again.';
  END IF;

  FOR tries IN 1..1000 LOOP
    BEGIN
      IF has_no_limit THEN -- an assignment takes less time than PERFORM, and leaves FOUND as it is
        lock_timeout := set_config('lock_timeout', wait_timeout, true);
      END IF;
      INSERT INTO public.idempotency_keys (principal_id, key, action, request_sha256, response_status, created_at, expires_at)
      VALUES (principal, id, action, sha256, 0, called_at, ends_at) ON CONFLICT (principal_id, key) DO NOTHING;
      IF has_no_limit THEN
        lock_timeout := set_config('lock_timeout', '0', true);
      END IF;
    EXCEPTION WHEN lock_not_available OR foreign_key_violation OR unique_violation THEN
      GET STACKED DIAGNOSTICS error_message = MESSAGE_TEXT, error_detail = PG_EXCEPTION_DETAIL, error_context = PG_EXCEPTION_CONTEXT;
      IF SQLSTATE = '55P03' AND error_context LIKE '%FOR KEY SHARE%' THEN
        RAISE; -- it waited for the row of the principal
      ELSIF SQLSTATE = '23505' THEN
        IF error_detail NOT LIKE '%(principal_id, key)=%' THEN
          RAISE; -- an index of the owner's
        END IF;
        RAISE serialization_failure USING MESSAGE = 'another request inserted this key at the same moment',
          DETAIL = 'A unique index on the table idempotency_keys is being built.', HINT = 'Run the transaction again.';
      ELSIF SQLSTATE = '55P03' THEN
        RAISE SQLSTATE 'IK001' USING MESSAGE = 'the first request with this key is still running',
          DETAIL = CASE WHEN is_http THEN row_to_json(public.idempotency_problem('request_in_progress', correlation_id))::text
            ELSE 'Another transaction is using the key, and the wait for it reached lock_timeout.' END,
          HINT = CASE WHEN is_http THEN 'Roll back, and send the response in the detail.' ELSE 'Roll back, and retry later with the same key.' END;
      END IF;
      RAISE foreign_key_violation USING MESSAGE = CASE WHEN is_http THEN 'the principal does not exist' ELSE error_message END,
        DETAIL = CASE WHEN is_http THEN row_to_json(public.idempotency_problem('unknown_principal', correlation_id))::text ELSE error_detail END,
        HINT = CASE WHEN is_http THEN 'Roll back, and send the response in the detail.' ELSE 'Insert the principal first, or pass the id of an existing one.' END;
    END;
    IF FOUND THEN
      result := ('started', NULL, NULL, NULL, ends_at);
      RETURN result;
    END IF;

    SELECT k.*, k.state <> 'completed' AND k.response_status IS NOT DISTINCT FROM 0 AS is_ours INTO stored
    FROM public.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id;
    IF NOT FOUND THEN
      CONTINUE; -- it was deleted in between
    ELSIF stored.expires_at <= called_at AND stored.created_at = before AND NOT stored.is_ours THEN
      DELETE FROM public.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id AND k.expires_at <= called_at;
      CONTINUE;
    END IF;
    result.outcome := CASE WHEN stored.state <> 'completed' THEN 'in_progress' WHEN stored.request_sha256 <> sha256 THEN 'reuse' ELSE 'replay' END;
    IF result.outcome = 'replay' THEN
      result := ('replay', stored.response_status, stored.response_body, stored.resource_id, stored.expires_at);
    END IF;
    RETURN result;
  END LOOP;
  RAISE object_not_in_prerequisite_state USING MESSAGE = 'table idempotency_keys does not keep the key', DETAIL = 'Its row was neither inserted nor found, 1000 times.',
    HINT = 'Look for a trigger, a rule or a row-level security policy on the table that drops or hides rows.';
END
$$;

CREATE FUNCTION public.idempotency_begin(principal_id uuid, key uuid, action text, request_sha256 bytea, ttl interval DEFAULT NULL, at timestamptz DEFAULT NULL)
RETURNS public.idempotency_begin_result LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN public.idempotency_claim(principal_id, key, action, request_sha256, ttl, at, false, NULL);
END
$$;

CREATE FUNCTION public.idempotency_check_size(bytes integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  largest bigint := pg_size_bytes(public.idempotency_setting('response_limit'));
BEGIN
  IF bytes > largest THEN
    RAISE program_limit_exceeded USING MESSAGE = 'the response is too large to be stored',
      DETAIL = format('It has %s bytes, and idempotency.response_limit allows %s.', bytes, largest),
      HINT = 'Return the id of the resource instead of its content, or set idempotency.response_limit higher.';
  END IF;
END
$$;

-- A negative status says that response_body is a whole response: {"headers": {NAME: VALUE}, "body": TEXT}.
CREATE FUNCTION public.idempotency_store(principal_id uuid, key uuid, response_status integer, response_body jsonb, resource_id uuid) RETURNS void
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
  -- A request may outlive its ttl. The life of its key then starts now, so that a retry still finds the response.
  UPDATE public.idempotency_keys AS k
  SET state = 'completed', response_status = $3, response_body = $4, resource_id = $5,
    expires_at = CASE WHEN k.expires_at <= clock_timestamp() THEN clock_timestamp() + (k.expires_at - k.created_at) ELSE k.expires_at END
  WHERE k.principal_id = $1 AND k.key = $2 AND k.state = 'in_progress' AND k.response_status = 0;
  IF NOT FOUND THEN
    RAISE SQLSTATE 'IK003' USING MESSAGE = 'this transaction has no such key in progress',
      DETAIL = 'Only the transaction that started a key can complete it, and only once.',
      HINT = 'Call idempotency_begin first, and complete the key if the outcome is started.';
  END IF;
END
$$;

CREATE FUNCTION public.idempotency_complete(principal_id uuid, key uuid, response_status integer, response_body jsonb DEFAULT NULL, resource_id uuid DEFAULT NULL)
RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF $3 IS NULL THEN
    PERFORM public.idempotency_require('response_status', NULL);
  ELSIF $3 NOT BETWEEN 200 AND 299 AND $3 NOT IN (400, 403, 404, 409, 410, 412, 413, 415, 422) THEN
    RAISE SQLSTATE 'IK004' USING MESSAGE = format('status %s is not final', $3), DETAIL = 'Final are 200 to 299, 400, 403, 404, 409, 410, 412, 413, 415 and 422.',
      HINT = 'ROLLBACK, so that a retry runs the operation again.';
  END IF;
  PERFORM public.idempotency_check_size(pg_column_size($4)), public.idempotency_store($1, $2, $3, $4, $5);
  RETURN $4;
END
$$;

CREATE FUNCTION public.idempotency_save_final(principal_id uuid, key uuid, action text, request_sha256 bytea, response_status integer, response_body jsonb DEFAULT NULL,
  resource_id uuid DEFAULT NULL, ttl interval DEFAULT NULL, at timestamptz DEFAULT NULL)
RETURNS public.idempotency_begin_result LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  result public.idempotency_begin_result;
BEGIN
  IF response_status BETWEEN 200 AND 299 THEN
    RAISE SQLSTATE 'IK004' USING MESSAGE = 'idempotency_save_final stores errors only', DETAIL = 'A success has to commit together with its effect.',
      HINT = 'Call idempotency_complete for it.';
  END IF;
  result := public.idempotency_claim(principal_id, key, action, request_sha256, ttl, at, false, NULL);
  IF result.outcome = 'started' THEN
    PERFORM public.idempotency_complete(principal_id, key, response_status, response_body, resource_id);
    result := ('replay', response_status, response_body, resource_id, result.expires_at);
  END IF;
  RETURN result;
END
$$;

-- The check before COMMIT. It runs with the rights of the owner, from whom no policy hides a row.
CREATE FUNCTION public.idempotency_check_completed() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM FROM public.idempotency_keys AS k WHERE k.principal_id = NEW.principal_id AND k.key = NEW.key AND k.state = 'in_progress';
  IF FOUND THEN
    RAISE SQLSTATE 'IK002' USING MESSAGE = 'an idempotency key is still in progress', DETAIL = 'This transaction started a key and did not complete it.',
      HINT = 'Call idempotency_complete or idempotency_end_request before COMMIT, or ROLLBACK.';
  END IF;
  RETURN NULL;
END
$$;

CREATE CONSTRAINT TRIGGER idempotency_check_completed AFTER INSERT OR UPDATE ON public.idempotency_keys DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW WHEN (NEW.response_status = 0) EXECUTE FUNCTION public.idempotency_check_completed();

-- A UUIDv8 with bits of the SHA-256 of the parts, each with its length.
CREATE FUNCTION public.idempotency_key(VARIADIC parts text[]) RETURNS uuid LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  hash bytea;
BEGIN
  IF array_position(parts, NULL) IS NOT NULL THEN
    RAISE null_value_not_allowed USING MESSAGE = 'parts must have values, and none of them null', HINT = 'Use coalesce for a value that may be null.';
  END IF;
  SELECT pg_catalog.sha256(string_agg(convert_to(length(convert_to(part, 'UTF8')) || ':' || part, 'UTF8'), '' ORDER BY number)) INTO hash
  FROM unnest(parts) WITH ORDINALITY AS p (part, number);
  hash := set_byte(set_byte(hash, 6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128);
  RETURN encode(substr(hash, 1, 16), 'hex')::uuid;
END
$$;

-- Maintenance.

-- Deletes one batch with the rights of the owner of the table. A retry may still wait for the request of a key that has just expired.
CREATE FUNCTION public.idempotency_delete_expired(batch_size integer) RETURNS integer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  moment timestamptz := clock_timestamp() - public.idempotency_setting('wait_timeout')::interval;
  deleted integer;
BEGIN
  IF batch_size < 1 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'batch_size must be positive', HINT = 'Leave it out to use idempotency.cleanup_batch_size.';
  ELSIF (SELECT pg_get_userbyid(relowner) <> CURRENT_USER FROM pg_class WHERE oid = 'public.idempotency_keys'::regclass) THEN
    RAISE insufficient_privilege USING MESSAGE = 'the functions of pg_idempotency do not belong to the owner of the table idempotency_keys',
      HINT = 'Run migrations/migrate up as a superuser, or as a member of both roles.';
  END IF;
  DELETE FROM public.idempotency_keys WHERE ctid = ANY (ARRAY(SELECT ctid FROM public.idempotency_keys WHERE expires_at <= moment
    ORDER BY expires_at LIMIT coalesce(batch_size, public.idempotency_setting('cleanup_batch_size')::integer) FOR UPDATE SKIP LOCKED));
  GET DIAGNOSTICS deleted = ROW_COUNT;
  RETURN deleted;
END
$$;

CREATE PROCEDURE public.idempotency_cleanup(batch_size integer DEFAULT NULL) LANGUAGE plpgsql AS $$
DECLARE
  deleted integer;
  total bigint := 0;
BEGIN
  LOOP
    deleted := public.idempotency_delete_expired(batch_size);
    COMMIT;
    EXIT WHEN deleted OPERATOR(pg_catalog.=) 0;
    total := total OPERATOR(pg_catalog.+) deleted;
  END LOOP;
  RAISE NOTICE 'expired idempotency keys deleted: %', total;
END
$$;

CREATE FUNCTION public.idempotency_stats(OUT keys bigint, OUT expired bigint, OUT earliest_expiry timestamptz, OUT table_bytes bigint, OUT index_bytes bigint)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT greatest(reltuples, 0), count(k.expires_at), min(k.expires_at), pg_table_size(oid), pg_indexes_size(oid)
  FROM pg_class LEFT JOIN (SELECT expires_at FROM public.idempotency_keys WHERE expires_at <= now() ORDER BY expires_at LIMIT 10000) AS k ON true
  WHERE oid = 'public.idempotency_keys'::regclass GROUP BY oid, reltuples
$$;

CREATE FUNCTION public.idempotency_schedule_cleanup() RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
  IF pg_catalog.to_regnamespace('cron') IS NULL THEN
    RAISE undefined_object USING MESSAGE = 'extension pg_cron is not installed in this database',
      DETAIL = 'The scheduled cleanup is a job of pg_cron. CALL idempotency_cleanup() works without it.', HINT = 'CREATE EXTENSION pg_cron;';
  END IF;
  RETURN cron.schedule('idempotency_cleanup', '*/5 * * * *', 'CALL public.idempotency_cleanup(NULL::integer)');
END
$$;

-- These need the privileges of their caller on the tables, or are triggers. The default privileges of a database may lack this grant.
GRANT EXECUTE ON FUNCTION public.idempotency_require, public.idempotency_version, public.idempotency_setting, public.idempotency_configure,
  public.idempotency_claim, public.idempotency_check_size, public.idempotency_store, public.idempotency_check_completed TO PUBLIC;
REVOKE ALL ON FUNCTION public.idempotency_begin, public.idempotency_complete, public.idempotency_save_final, public.idempotency_key, public.idempotency_stats,
  public.idempotency_schedule_cleanup, public.idempotency_delete_expired FROM PUBLIC;
REVOKE ALL ON PROCEDURE public.idempotency_cleanup FROM PUBLIC;
-- HTTP requests in PL/pgSQL: the header Idempotency-Key, and responses with their headers. It belongs to portable.sql, and `migrations/migrate portable`
-- installs both.

-- The value of a header Idempotency-Key, bare or as a quoted string (RFC 9651), whose parameters are ignored. NULL if it does not have the format.
CREATE FUNCTION public.idempotency_key_of_header(value text, format text DEFAULT public.idempotency_setting('key_format')) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
DECLARE
  bare text := btrim(value, E' \t');
  is_quoted boolean := bare LIKE '"%';
BEGIN
  IF is_quoted THEN
    bare := substring(bare FROM '^"((?:[ !#-\[\]-~]|\\["\\])*)"(?:; *[a-z*][a-z0-9_.*-]*(?:=(?:-?\d{1,12}\.\d{1,3}|-?\d{1,15}|"(?:[ !#-\[\]-~]|\\["\\])*"|[A-Za-z*][-!#$%&''*+.^_`|~0-9A-Za-z:/]*'
      '|:[A-Za-z0-9+/=]*:|\?[01]|@-?\d{1,15}|%"(?:[ !#$&-~]|%[0-9a-f]{2})*"))?)*$');
    bare := regexp_replace(bare, '\\(.)', '\1', 'g');
  ELSIF bare !~ '^[!#-+.-~-]*$' THEN -- a comma separates two keys
    RETURN NULL;
  END IF;
  -- One regular expression for all of it would take longer.
  IF bare LIKE '________-____-____-____-____________' AND length(replace(bare, '-', '')) = 32 AND bare ~ '^[-0-9a-fA-F]*$'
    AND bare <> '00000000-0000-0000-0000-000000000000' AND (format <> 'uuidv7' OR substr(bare, 15, 1) = '7' AND strpos('89abAB', substr(bare, 20, 1)) > 0) THEN
    RETURN bare::uuid;
  ELSIF length(bare) BETWEEN 1 AND 255 AND (format = 'text' OR is_quoted AND bare ~ '^\d{1,20}$') THEN -- some browsers send such a number with each form
    RETURN public.idempotency_key(bare);
  END IF;
  RETURN NULL;
END
$$;

-- An error of ours (RFC 9457).
CREATE FUNCTION public.idempotency_problem(code text, correlation_id text, key text DEFAULT NULL, OUT status integer, OUT headers json, OUT body text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  title text;
  detail text;
  errors json;
  reason text;
  hint text;
BEGIN
  CASE code
    WHEN 'validation_failed' THEN
      status := 400;
      title := 'Bad Request';
      detail := format('The header Idempotency-Key must be %s.',
        CASE public.idempotency_setting('key_format') WHEN 'uuidv7' THEN 'one UUID of version 7' WHEN 'uuid' THEN 'one UUID' ELSE '1 to 255 visible characters' END);
      errors := json_build_array(row_to_json(e)) FROM (SELECT '#header/Idempotency-Key' AS pointer, CASE key WHEN '' THEN 'required' ELSE 'invalid_format' END AS code, detail) AS e;
      IF public.idempotency_key_of_header(key, 'text') IS NOT NULL THEN
        hint := 'To accept such keys, run: SELECT idempotency_configure(''key_format'', ''text''); Then let the service reconnect.';
      END IF;
    WHEN 'unknown_principal' THEN
      status := 401;
      title := 'Unauthorized';
      detail := 'The principal of this request does not exist.';
    WHEN 'request_in_progress' THEN
      status := 409;
      title := 'Conflict';
      detail := 'The first request with this Idempotency-Key is still running. Retry later with the same key.';
    WHEN 'conflict' THEN
      status := 409;
      title := 'Conflict';
      detail := 'The first response had a secret that is shown only once.';
      reason := 'one_time_secret';
      hint := 'create a new one';
    WHEN 'idempotency_key_reuse' THEN
      status := public.idempotency_setting('reuse_status');
      title := CASE status WHEN 409 THEN 'Conflict' ELSE 'Unprocessable Content' END;
      detail := 'This Idempotency-Key belongs to another request. Use a new key for a new request.';
  END CASE;
  headers := json_strip_nulls(row_to_json(h)) FROM (SELECT 'application/problem+json' AS "Content-Type",
    CASE code WHEN 'request_in_progress' THEN '1' END AS "Retry-After",
    CASE code WHEN 'conflict' THEN 'true' END AS "Idempotent-Replay", CASE code WHEN 'conflict' THEN 'no-store' END AS "Cache-Control") AS h;
  body := json_strip_nulls(row_to_json(p)) FROM (SELECT replace(public.idempotency_setting('error_url'), '{code}', code) AS type, title, status, detail, code,
    errors, reason, hint, nullif(correlation_id, '') AS correlation_id) AS p;
END
$$;

-- The headers that the first response and its replays have in common. PostgreSQL would plan a function in SQL again in each request.
CREATE FUNCTION public.idempotency_headers(status integer, body jsonb, resource_id uuid, location text, is_replay boolean) RETURNS json
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  RETURN json_strip_nulls(json_build_object(
    'Content-Type', CASE WHEN body IS NOT NULL THEN CASE WHEN status / 100 = 2 THEN 'application/json' ELSE 'application/problem+json' END END,
    'ETag', CASE WHEN status / 100 = 2 AND jsonb_typeof(body -> 'version') = 'number' AND body ->> 'version' ~ '^-?\d+$' THEN format('"%s"', body ->> 'version') END,
    'Location', CASE WHEN status = 201 THEN replace(nullif(location, ''), '{resource_id}', resource_id::text) END,
    'Cache-Control', 'no-store',
    'Idempotent-Replay', CASE WHEN is_replay THEN 'true' END));
END
$$;

-- The response to a request whose key is known. NULL if the operation has to run.
CREATE FUNCTION public.idempotency_response(claim public.idempotency_begin_result, location text, correlation_id text, OUT status integer, OUT headers json, OUT body text)
LANGUAGE plpgsql AS $$
BEGIN
  -- Somebody may have edited the row, so each of its values can be anything.
  IF claim.outcome = 'replay' AND coalesce(abs(claim.response_status::integer), 0) NOT BETWEEN 200 AND 599 THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'the stored response has no valid status',
      DETAIL = 'Somebody has changed response_status in the row of this key.',
      HINT = 'Correct the row in idempotency_keys. If you delete it, the request runs again.';
  ELSIF claim.outcome = 'replay' AND claim.response_status < 0 THEN
    status := -claim.response_status;
    -- Some headers describe the request that they came with. A retry gets its own.
    SELECT coalesce(jsonb_object_agg(name, value), '{}') || '{"Idempotent-Replay": "true"}' INTO headers
    FROM jsonb_each(CASE jsonb_typeof(claim.response_body -> 'headers') WHEN 'object' THEN claim.response_body -> 'headers' END) AS h (name, value)
    WHERE jsonb_typeof(value) = 'string' AND name !~ '^(Retry-After$|Correlation-Id$|Ratelimit|X-Ratelimit)';
    body := CASE jsonb_typeof(claim.response_body -> 'body') WHEN 'string' THEN nullif(claim.response_body ->> 'body', '') END;
  ELSIF claim.outcome = 'replay' AND NOT (claim.response_status < 300 AND claim.response_body IS NOT DISTINCT FROM '{"one_time_secret": true}') THEN
    status := claim.response_status;
    headers := public.idempotency_headers(status, claim.response_body, claim.resource_id, location, true);
    body := claim.response_body;
  ELSIF claim.outcome <> 'started' THEN
    SELECT * INTO status, headers, body FROM public.idempotency_problem(
      CASE claim.outcome WHEN 'replay' THEN 'conflict' WHEN 'reuse' THEN 'idempotency_key_reuse' ELSE 'request_in_progress' END, correlation_id);
  END IF;
END
$$;

CREATE FUNCTION public.idempotency_begin_request(principal_id uuid, key text, action text, request_sha256 bytea, location text DEFAULT NULL, correlation_id text DEFAULT NULL,
  ttl interval DEFAULT NULL, at timestamptz DEFAULT NULL, OUT status integer, OUT headers json, OUT body text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
  id uuid := public.idempotency_key_of_header(key);
  claim public.idempotency_begin_result;
BEGIN
  IF principal_id IS NULL OR key IS NULL THEN
    RETURN; -- the header has no effect
  ELSIF id IS NULL THEN
    SELECT * INTO status, headers, body FROM public.idempotency_problem('validation_failed', correlation_id, key);
    RETURN;
  END IF;
  claim := public.idempotency_claim(principal_id, id, action, request_sha256, ttl, at, true, correlation_id);
  IF claim.outcome <> 'started' THEN
    SELECT * INTO status, headers, body FROM public.idempotency_response(claim, location, correlation_id);
  ELSIF current_setting('client_connection_check_interval') = '0' AND current_setting('dynamic_shared_memory_type') <> 'windows' THEN
    -- If the application is killed, the key is free again within a second. PostgreSQL on Windows refuses this parameter.
    PERFORM set_config('client_connection_check_interval', '1s', true);
  END IF;
END
$$;

-- A function with the privileges of its owner cannot see who calls it. The check of its argument can.
CREATE DOMAIN public.idempotency_id_from_reader AS uuid
CONSTRAINT caller_may_read_idempotency_keys CHECK (pg_catalog.has_any_column_privilege('public.idempotency_keys'::text, 'SELECT'));

-- Whether the foreign keys of the table accept a principal. The caller may have no privileges on the table of principals.
CREATE FUNCTION public.idempotency_has_principal(id public.idempotency_id_from_reader) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  query text;
  is_there boolean;
BEGIN
  FOR query IN
    SELECT format('SELECT EXISTS (SELECT FROM %s %s WHERE %I = $1)', CASE WHEN relkind <> 'p' THEN 'ONLY' END, confrelid::regclass, theirs.attname)
    FROM pg_constraint
    JOIN pg_class AS principals ON principals.oid = confrelid
    JOIN pg_attribute AS ours ON ours.attrelid = conrelid AND ARRAY[ours.attnum] = conkey
    JOIN pg_attribute AS theirs ON theirs.attrelid = confrelid AND theirs.attnum = confkey[1]
    WHERE conrelid = 'public.idempotency_keys'::regclass AND contype = 'f' AND conparentid = 0 AND ours.attname = 'principal_id'
    -- If the owner cannot see all principals, the claim of the key decides.
    AND has_column_privilege(confrelid, theirs.attnum, 'SELECT') AND NOT row_security_active(confrelid)
  LOOP
    EXECUTE query INTO is_there USING id::uuid;
    IF NOT is_there THEN
      RETURN false;
    END IF;
  END LOOP;
  RETURN true;
END
$$;

CREATE FUNCTION public.idempotency_find_request(principal_id uuid, key text, request_sha256 bytea DEFAULT NULL, location text DEFAULT NULL, correlation_id text DEFAULT NULL,
  at timestamptz DEFAULT NULL, OUT status integer, OUT headers json, OUT body text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
  id uuid := public.idempotency_key_of_header(key);
  stored record;
  claim public.idempotency_begin_result;
BEGIN
  IF principal_id IS NULL OR key IS NULL THEN
    RETURN; -- the header has no effect
  ELSIF id IS NULL THEN
    SELECT * INTO status, headers, body FROM public.idempotency_problem('validation_failed', correlation_id, key);
    RETURN;
  ELSIF length(request_sha256) <> 32 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'request_sha256 must have 32 bytes', DETAIL = format('It has %s.', length(request_sha256)),
      HINT = 'Pass idempotency_fingerprint(method, path, body), or another SHA-256 value.';
  ELSIF NOT isfinite(at) THEN
    RAISE invalid_parameter_value USING MESSAGE = '"at" must be finite', HINT = 'Leave it out to use the server''s clock.';
  END IF;
  SELECT * INTO stored FROM public.idempotency_keys AS k WHERE k.principal_id = principal_id AND k.key = id;
  IF NOT FOUND THEN
    IF NOT public.idempotency_has_principal(principal_id) THEN
      SELECT * INTO status, headers, body FROM public.idempotency_problem('unknown_principal', correlation_id);
    END IF;
  ELSIF stored.state = 'completed' AND stored.expires_at > coalesce(at, clock_timestamp()) THEN
    claim := (CASE WHEN stored.request_sha256 <> request_sha256 THEN 'reuse' ELSE 'replay' END, stored.response_status, stored.response_body, stored.resource_id, NULL);
    SELECT * INTO status, headers, body FROM public.idempotency_response(claim, location, correlation_id);
  END IF;
END
$$;

-- The headers of a handler, but for those of one connection, of one browser, or of this moment. Several of one name mean the same as one (RFC 9110).
CREATE FUNCTION public.idempotency_given_headers(headers json) RETURNS jsonb LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  given jsonb;
  wrong text;
BEGIN
  IF headers IS NULL THEN
    PERFORM public.idempotency_require('headers', NULL);
  ELSIF json_typeof(headers) <> 'object' THEN
    RAISE invalid_parameter_value USING MESSAGE = 'headers must be a JSON object', HINT = 'Pass the headers of the response, such as {"Content-Type": "text/html"}.';
  END IF;
  SELECT coalesce(jsonb_object_agg(name, value) FILTER (WHERE lower(name) <> ALL
      ('{connection,content-length,date,keep-alive,server,set-cookie,trailer,transfer-encoding,upgrade,x-powered-by}')), '{}'), min(name) FILTER (WHERE is_wrong)
  INTO given, wrong FROM (
    SELECT CASE lower(name) WHEN 'etag' THEN 'ETag' ELSE initcap(name) END AS name, string_agg(item #>> '{}', ', ' ORDER BY n, m) AS value,
      bool_or(json_typeof(item) <> 'string') AS is_wrong
    FROM json_each(headers) WITH ORDINALITY AS h (name, value, n),
      json_array_elements(CASE json_typeof(value) WHEN 'array' THEN value ELSE json_build_array(value) END) WITH ORDINALITY AS i (item, m)
    GROUP BY 1) AS h;
  IF wrong IS NOT NULL THEN
    RAISE invalid_parameter_value USING MESSAGE = format('the header %s must be a string', wrong),
      DETAIL = 'Each member of the argument headers is a string, or an array of strings.', HINT = 'Convert the value to text.';
  END IF;
  RETURN given;
END
$$;

-- Completes the key of a page or a redirect, but only if the operation may have had an effect. Else the next request with the key runs.
CREATE FUNCTION public.idempotency_store_page(principal_id uuid, key uuid, response_status integer, response_body jsonb, resource_id uuid) RETURNS void
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
  -- The server numbers the commands that write or lock rows. The first ones are the INSERT of the key, and the check of its principal.
  first_command bigint := (SELECT k.cmin::text FROM public.idempotency_keys AS k WHERE k.principal_id = principal_id AND k.key = key);
  -- Only checks that have surely run count. One too many would hide a write.
  checks bigint := (SELECT count(*) FROM pg_trigger JOIN pg_constraint AS c ON c.oid = tgconstraint
    JOIN pg_attribute ON attrelid = conrelid AND ARRAY[attnum] = conkey
    WHERE tgrelid = 'public.idempotency_keys'::regclass AND tgfoid = '"RI_FKey_check_ins"'::regproc AND attname = 'principal_id'
    AND tgenabled = 'O' AND NOT tgdeferrable AND current_setting('session_replication_role') <> 'replica');
  has_effect boolean;
BEGIN
  PERFORM public.idempotency_store(principal_id, key, response_status, response_body, resource_id);
  SELECT k.cmin::text::bigint <> first_command + checks + 1 INTO has_effect FROM public.idempotency_keys AS k WHERE k.principal_id = principal_id AND k.key = key;
  -- Most redirects follow a write, so they are not worth the closer look.
  IF has_effect AND abs(response_status) < 300 THEN
    has_effect := public.idempotency_may_have_written('public.idempotency_keys');
  END IF;
  IF NOT has_effect THEN
    DELETE FROM public.idempotency_keys AS k WHERE k.principal_id = principal_id AND k.key = key;
  END IF;
END
$$;

-- given has the headers of the handler. Without them, the response is JSON.
CREATE FUNCTION public.idempotency_end(principal_id uuid, id uuid, status integer, body text, one_time_secret boolean, resource_id uuid, location text, given jsonb)
RETURNS public.idempotency_end_result LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
  result public.idempotency_end_result := (false, '{}', nullif(body, ''));
  is_keyed boolean := principal_id IS NOT NULL AND id IS NOT NULL;
  type text := coalesce(given ->> 'Content-Type', '');
  is_page boolean := type ~ '^(text/html|application/xhtml)';
  is_redirect boolean := status BETWEEN 301 AND 303 AND coalesce(given ? 'Location', false);
  is_success boolean := status BETWEEN 200 AND 299 OR is_redirect;
  is_plain boolean := given IS NULL;
  document jsonb;
BEGIN
  IF status IS NULL THEN
    PERFORM public.idempotency_require('status', NULL);
  ELSIF is_keyed AND NOT is_success AND (is_page OR one_time_secret OR status NOT IN (400, 403, 404, 409, 410, 412, 413, 415, 422)) THEN
    RETURN result;
  ELSIF is_keyed THEN
    PERFORM public.idempotency_check_size(octet_length(body));
  END IF;
  IF type = '' OR type LIKE '%json%' THEN
    BEGIN
      document := result.body;
    EXCEPTION WHEN data_exception THEN
      IF is_keyed AND given IS NULL THEN
        RAISE EXCEPTION USING ERRCODE = SQLSTATE, MESSAGE = 'the response body cannot be stored as JSON', DETAIL = SQLERRM || '.',
          HINT = 'Return JSON from the operation, or no body.';
      END IF;
    END;
  END IF;
  resource_id := coalesce(resource_id, CASE WHEN document ->> 'id' ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN document ->> 'id' END::uuid);
  result.headers := public.idempotency_headers(status, document, resource_id, location, false);
  -- Plain JSON is stored as such, so that people can query it. A retry gets the same response from it.
  IF given IS NOT NULL AND document ->> 'one_time_secret' IS NULL AND (document IS NULL) = (result.body IS NULL) THEN
    is_plain := given - 'Content-Type' <@ result.headers::jsonb AND (type = '' OR
      regexp_replace(type, '[ ;]*charset=utf-8$', '', 'i') IS NOT DISTINCT FROM result.headers ->> 'Content-Type');
  END IF;
  IF NOT is_plain THEN
    result.headers := result.headers::jsonb || given;
  END IF;
  -- An operation may pass on the problem of another service, whose request is still running. This one has no final response yet either.
  result.stored := is_success OR is_keyed AND NOT (status = 409 AND document ->> 'code' IS NOT DISTINCT FROM 'request_in_progress');
  IF NOT is_keyed OR NOT result.stored THEN
    RETURN result;
  ELSIF one_time_secret THEN
    PERFORM public.idempotency_store(principal_id, id, CASE WHEN is_redirect THEN 200 ELSE status END, '{"one_time_secret": true}', resource_id);
  ELSIF is_plain THEN
    PERFORM public.idempotency_store(principal_id, id, status, document, resource_id);
    result.body := document;
  ELSE
    document := jsonb_strip_nulls(jsonb_build_object('headers', result.headers, 'body', result.body));
    IF is_page OR is_redirect THEN
      PERFORM public.idempotency_store_page(principal_id, id, -status, document, resource_id);
    ELSE
      PERFORM public.idempotency_store(principal_id, id, -status, document, resource_id);
    END IF;
  END IF;
  RETURN result;
END
$$;

CREATE FUNCTION public.idempotency_end_request(principal_id uuid, key text, status integer, body text DEFAULT NULL, one_time_secret boolean DEFAULT false,
  resource_id uuid DEFAULT NULL, location text DEFAULT NULL)
RETURNS public.idempotency_end_result LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN public.idempotency_end(principal_id, public.idempotency_key_of_header(key), status, body, one_time_secret, resource_id, location, NULL);
END
$$;

CREATE FUNCTION public.idempotency_end_with_headers(principal_id uuid, key text, status integer, body text DEFAULT NULL, one_time_secret boolean DEFAULT false,
  resource_id uuid DEFAULT NULL, location text DEFAULT NULL, headers json DEFAULT '{}')
RETURNS public.idempotency_end_result LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN public.idempotency_end(principal_id, public.idempotency_key_of_header(key), status, body, one_time_secret, resource_id, location,
    public.idempotency_given_headers(headers));
END
$$;

GRANT EXECUTE ON FUNCTION public.idempotency_key_of_header, public.idempotency_problem, public.idempotency_headers, public.idempotency_response,
  public.idempotency_has_principal, public.idempotency_find_request, public.idempotency_given_headers,
  public.idempotency_store_page, public.idempotency_end, public.idempotency_end_with_headers TO PUBLIC;
REVOKE ALL ON FUNCTION public.idempotency_begin_request, public.idempotency_end_request FROM PUBLIC;
-- The fingerprint in PL/pgSQL: canonical JSON (RFC 8785). It belongs to portable.sql, and `migrations/migrate portable` installs both.

-- The shortest digits of the double that is nearest to a number, laid out as in ECMAScript.
CREATE FUNCTION public.idempotency_canonical_number(number text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  value double precision;
  sign text := CASE WHEN number LIKE '-%' THEN '-' ELSE '' END;
  parts text[];
  digits text;
  point integer; -- the value is 0.DIGITS times ten to the power of point
  shorter text;
BEGIN
  IF number ~ '^(0|-?[1-9]\d{0,14})$' THEN
    RETURN number;
  END IF;
  BEGIN
    value := ltrim(number, '-');
  EXCEPTION WHEN numeric_value_out_of_range THEN
    IF number ~ '[eE]-' OR number ~ '^-?0\.0[^eE]*$' THEN
      RETURN '0';
    END IF;
    RAISE;
  END;
  IF value = 0 THEN
    RETURN '0';
  END IF;
  parts := regexp_match(value::text, '^(\d+)\.?(\d*)e?(.*)$');
  digits := ltrim(parts[1] || parts[2], '0');
  point := length(digits) - length(parts[2]) + coalesce(nullif(parts[3], ''), '0')::integer;
  digits := rtrim(digits, '0');
  -- The server's digits are one too many if the shortest ones lie half way between two doubles.
  shorter := round(('0.' || digits)::numeric, greatest(length(digits) - 1, 1));
  IF length(digits) > 15 AND point < 300 AND (shorter || 'e' || point)::double precision = value THEN
    point := point + left(shorter, 1)::integer;
    digits := trim('0' FROM replace(shorter, '.', ''));
  END IF;
  RETURN sign || CASE
    WHEN point BETWEEN 1 AND 21 THEN rpad(left(digits, point), point, '0') || coalesce('.' || nullif(substr(digits, point + 1), ''), '')
    WHEN point BETWEEN -5 AND 0 THEN '0.' || repeat('0', -point) || digits
    ELSE left(digits, 1) || coalesce('.' || nullif(substr(digits, 2), ''), '') || 'e' || CASE WHEN point > 0 THEN '+' ELSE '' END || point - 1
  END;
END
$$;

-- U+0000 cannot be in a text: idempotency_canonical_json has put U+0001 U+0001 in its place, and U+0001 U+0002 in place of U+0001.
CREATE FUNCTION public.idempotency_canonical_string(value text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN strpos(value, E'\u0001') = 0 THEN to_json(value)::text ELSE (
    SELECT '"' || string_agg(substr(part, 2, length(part) - 2), '\u0000' ORDER BY number) || '"'
    FROM (SELECT to_json(replace(part, E'\u0001\u0002', E'\u0001'))::text AS part, number
          FROM string_to_table(value, E'\u0001\u0001') WITH ORDINALITY AS parts (part, number)) AS escaped) END
$$;

CREATE FUNCTION public.idempotency_canonical_value(value json, depth integer DEFAULT 1) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  canonical text;
  has_duplicate boolean;
BEGIN
  IF depth > 500 THEN -- the server's stack has room for about 650
    RAISE statement_too_complex USING MESSAGE = 'nesting too deep';
  END IF;
  CASE json_typeof(value)
    WHEN 'object' THEN
      -- Members are ordered by their UTF-16 code units: characters from U+E000 to U+FFFF come last.
      SELECT '{' || coalesce(string_agg(public.idempotency_canonical_string(name) || ':' || public.idempotency_canonical_value(member, depth + 1), ',' ORDER BY
        CASE WHEN name !~ '[\uE000-\U0010FFFF]' THEN name ELSE (
          SELECT string_agg(chr(CASE WHEN code < 57344 THEN code WHEN code < 65536 THEN code + 1048576 ELSE code - 8192 END), '' ORDER BY number)
          FROM (SELECT ascii(c) AS code, number FROM regexp_split_to_table(name, '') WITH ORDINALITY AS characters (c, number)) AS codes)
        END COLLATE "C"), '') || '}', count(*) > count(DISTINCT name)
      INTO canonical, has_duplicate FROM json_each(value) AS members (name, member);
      IF has_duplicate THEN
        RAISE duplicate_json_object_key_value USING MESSAGE = 'duplicate member name';
      END IF;
    WHEN 'array' THEN
      SELECT '[' || coalesce(string_agg(public.idempotency_canonical_value(item, depth + 1), ',' ORDER BY number), '') || ']'
      INTO canonical FROM json_array_elements(value) WITH ORDINALITY AS items (item, number);
    WHEN 'string' THEN canonical := public.idempotency_canonical_string(value #>> '{}');
    WHEN 'number' THEN canonical := public.idempotency_canonical_number(btrim(value::text, E' \t\n\r'));
    ELSE canonical := btrim(value::text, E' \t\n\r');
  END CASE;
  RETURN canonical;
END
$$;

CREATE FUNCTION public.idempotency_canonical_json(document text) RETURNS text LANGUAGE plpgsql IMMUTABLE STRICT
SET search_path = pg_catalog, pg_temp SET extra_float_digits = 1 AS $$
DECLARE
  value json;
BEGIN
  value := CASE WHEN strpos(document, '\u000') = 0 THEN document
    ELSE replace(replace(replace(document, '\\', '\u005c'), '\u0001', '\u0001\u0002'), '\u0000', '\u0001\u0001') END;
  RETURN public.idempotency_canonical_value(value);
END
$$;

CREATE FUNCTION public.idempotency_fingerprint(method text, path text, body bytea) RETURNS bytea LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM public.idempotency_require('method', method), public.idempotency_require('path', path);
  IF method = '' THEN
    RAISE invalid_parameter_value USING MESSAGE = 'method must not be empty', HINT = 'Pass the method of the request, such as ''POST''.';
  ELSIF path !~ '^/[^?#]*$' THEN
    RAISE invalid_parameter_value USING MESSAGE = 'path must start with a slash and have no query',
      DETAIL = 'The fingerprint covers the path as the client sent it, up to the question mark.', HINT = 'Pass a path such as ''/api/v1/orders''.';
  END IF;
  BEGIN
    body := convert_to(public.idempotency_canonical_json(convert_from(body, 'UTF8')), 'UTF8');
  EXCEPTION WHEN data_exception OR statement_too_complex THEN
    NULL; -- it counts as it is
  END;
  RETURN sha256(convert_to(upper(method COLLATE "C") || E'\n' || path || E'\n', 'UTF8') || coalesce(body, ''));
END
$$;

CREATE FUNCTION public.idempotency_fingerprint(method text, path text, body text DEFAULT NULL) RETURNS bytea
LANGUAGE sql IMMUTABLE AS 'SELECT public.idempotency_fingerprint($1, $2, pg_catalog.convert_to($3, ''UTF8''))';

GRANT EXECUTE ON FUNCTION public.idempotency_canonical_number, public.idempotency_canonical_string, public.idempotency_canonical_value,
  public.idempotency_canonical_json TO PUBLIC;
REVOKE ALL ON FUNCTION public.idempotency_fingerprint(text, text, bytea), public.idempotency_fingerprint(text, text, text) FROM PUBLIC;
-- The SQL that is the same in the extension and beside the functions in PL/pgSQL. The server, or migrations/migrate, fills in the schema.

CREATE FUNCTION public.idempotency_may_have_written(keys regclass)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- A write keeps its lock on the table until it is committed or rolled back. A lock on rows takes a weaker one.
  -- Among the keys it is the other way round: the claim writes there, and a library locks the key of a step that has had an effect.
  PERFORM FROM pg_locks
  WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode <> 'AccessShareLock'
  AND (mode = 'RowShareLock') = (coalesce(pg_partition_root(relation), relation) = keys)
  AND NOT EXISTS (SELECT FROM pg_class WHERE oid = relation AND relkind IN ('i', 'I', 'S', 't'));
  IF FOUND OR NOT current_setting('track_counts')::boolean THEN
    RETURN true;
  END IF;
  -- A write to a system catalog may have released its lock. Their OIDs are below 16384.
  RETURN EXISTS (SELECT FROM pg_class WHERE oid < 16384 AND relkind = 'r'
    AND pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid) + pg_stat_get_xact_tuples_deleted(oid) > 0);
END
$$;

COMMENT ON FUNCTION public.idempotency_may_have_written IS
'False if this transaction has surely kept no write outside of the table of keys. idempotency_end_with_headers asks this before it stores a page.';

GRANT EXECUTE ON FUNCTION public.idempotency_may_have_written TO PUBLIC;

CREATE VIEW public.idempotency_waiting WITH (security_invoker = true) AS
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

COMMENT ON VIEW public.idempotency_waiting IS
'Sessions of this database that wait in idempotency_begin, and the sessions that block them.';
COMMENT ON FUNCTION public.idempotency_version() IS '02ef51e07aa49ee72da598c39d3a57506fb3282ece2fac124cb306bc7a37090e';

DO $$
BEGIN
  IF to_regrole('idempotency_app') IS NOT NULL THEN
    GRANT EXECUTE ON FUNCTION
      idempotency_begin, idempotency_complete, idempotency_save_final, idempotency_key,
      idempotency_begin_request, idempotency_end_request,
      idempotency_fingerprint(text, text, bytea), idempotency_fingerprint(text, text, text)
    TO idempotency_app;
  END IF;
  -- The cleanup runs with the rights of the owner of the table.
  IF to_regrole('idempotency_worker') IS NOT NULL THEN
    GRANT SELECT ON idempotency_waiting TO idempotency_worker;
    GRANT EXECUTE ON FUNCTION idempotency_stats, idempotency_schedule_cleanup TO idempotency_worker;
    GRANT EXECUTE ON PROCEDURE idempotency_cleanup TO idempotency_worker;
  END IF;
  IF to_regrole('idempotency_worker') IS NOT NULL AND to_regproc('idempotency_delete_expired') IS NOT NULL THEN
    GRANT EXECUTE ON FUNCTION idempotency_delete_expired TO idempotency_worker; -- of portable.sql
  END IF;
END
$$;

CREATE TABLE IF NOT EXISTS goose_db_version (
      id integer PRIMARY KEY GENERATED BY DEFAULT AS IDENTITY,
      version_id bigint NOT NULL,
      is_applied boolean NOT NULL,
      tstamp timestamp NOT NULL DEFAULT now()
    );
INSERT INTO goose_db_version (version_id, is_applied) VALUES (0, true)
  , (1, true)
  , (2, true)
  , (3, true)
;
COMMIT;
