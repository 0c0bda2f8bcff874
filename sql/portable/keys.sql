-- Claims and completes keys in PL/pgSQL, for servers on which nobody can install an extension. The functions in this folder have the same names,
-- arguments and results as those of the extension, and use the same table. docs/operating.md lists the differences.
--
-- The owner of the schema can rename it, and replace anything in it. So a function with SECURITY DEFINER calls none of ours, and touches a table only if
-- that table's owner has the privileges of the function anyway. Even a read can run code of that owner.

CREATE FUNCTION @extschema@.idempotency_require(argument text, value text) RETURNS void LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  IF value IS NULL THEN
    RAISE null_value_not_allowed USING MESSAGE = argument || ' must not be null', DETAIL = format('The function needs a value for the argument "%s".', argument),
      HINT = format('Pass a value, for example by name: %s => ...', argument);
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_require(text, text) IS
'Internal: raises an error if an argument is null.';

-- A regular expression would take longer.
CREATE FUNCTION @extschema@.idempotency_is_uuid(value text) RETURNS boolean LANGUAGE sql STABLE
RETURN value LIKE '________-____-____-____-____________' AND value NOT LIKE '%-%-%-%-%-%'
  AND pg_catalog.btrim(pg_catalog.convert_to(value, 'UTF8'), '0123456789abcdef-ABCDEF') = '';

COMMENT ON FUNCTION @extschema@.idempotency_is_uuid(text) IS
'Internal: whether a text is a UUID in its usual form.';

-- An update keeps these types, because views of the application and requests that are running use them.
DO $$
DECLARE
  name text;
  columns text;
BEGIN
  FOR name, columns IN VALUES
    -- PL/pgSQL cannot have an argument and a result of the same name, but a row can have such a column.
    ('begin_result', 'outcome text, response_status smallint, response_body jsonb, resource_id uuid, expires_at timestamptz'),
    ('end_result', 'stored boolean, headers json, body text'),
    -- The results of inner functions.
    ('claim_result', 'outcome text, response_status smallint, response_body jsonb, resource_id uuid, expires_at timestamptz, '
      'created_at timestamptz, has_steps boolean'),
    ('http_response', 'status integer, headers json, body text, binary_body bytea'),
    ('ending', 'stored boolean, headers json, new_body text, is_in_savepoint boolean'),
    ('next', 'next text, status integer, headers json, body bytea, claim json')
  LOOP
    name := '@extschema@.idempotency_' || name;
    IF to_regtype(name) IS NULL THEN
      EXECUTE format('CREATE TYPE %s AS (%s)', name, columns);
    END IF;
    EXECUTE format('GRANT USAGE ON TYPE %s TO PUBLIC', name); -- migrate notices this change if the type is not ours
  END LOOP;
END
$$;

CREATE FUNCTION @extschema@.idempotency_time_in(key uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
DECLARE
  milliseconds bigint := ('x' || left(replace(key::text, '-', ''), 12))::bit(48)::bigint;
BEGIN
  RETURN CASE WHEN key::text ~ '^.{14}7.{4}[89ab]' THEN to_timestamp(milliseconds / 1000) + milliseconds % 1000 * interval '1 ms' END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_time_in(uuid) IS
'Internal: when the client made a UUIDv7, by its own clock.';

-- The primary key of the table is the lock: if another transaction is using the key, the INSERT waits until that one ends.
-- A row in progress has the status 0. Nobody can commit it, so a transaction that sees one has started that key itself. sql/statuses.h has the other
-- statuses of a row without a response. With an attempt, the new row is unmarked at once.
--
-- Besides the outcomes of idempotency_begin there are other_secret, and too_old and too_new, by the time in dated_key. For HTTP there are waited and
-- unknown_principal, in place of errors. PL/pgSQL prepares each expression again in each transaction, so a new key passes few of them.
--
-- Here and in the other functions that search the table, sequential scans are off. The session keeps its plans until the next ANALYZE, and a plan from
-- a time when the table was small would scan it. JIT is off because a scan in a trigger of the owner then looks expensive.
CREATE FUNCTION @extschema@.idempotency_claim(
  principal uuid, id uuid, action text, sha256 bytea, ttl interval, at timestamptz, is_http boolean,
  dated_key uuid, attempt uuid DEFAULT NULL, marks_first boolean DEFAULT false)
RETURNS @extschema@.idempotency_claim_result LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
  result @extschema@.idempotency_claim_result;
  called_at timestamptz;
  ends_at timestamptz;
  made_at timestamptz;
  deadline timestamptz;
  is_too_new boolean;
  has_steps boolean;
  status smallint := '0';
  keep_until timestamptz;
  case_ttl interval;
  takeover_seconds integer;
  times jsonb;
  wait_timeout text;
  before timestamptz;
  place tid;
  stored record;
  ignored text; -- an assignment takes less time than PERFORM
  error_message text;
  error_detail text;
  error_context text;
BEGIN
  IF (principal IS NOT NULL AND id IS NOT NULL AND action <> '' AND length(sha256) = 32) IS NOT TRUE THEN
    PERFORM @extschema@.idempotency_require('principal_id', principal::text), @extschema@.idempotency_require('key', id::text),
      @extschema@.idempotency_require('action', action), @extschema@.idempotency_require('request_sha256', sha256::text);
    IF action = '' THEN
      RAISE invalid_parameter_value USING MESSAGE = 'action must not be empty', HINT = 'Pass the name of the operation, such as ''orders.create''.';
    END IF;
    RAISE invalid_parameter_value USING MESSAGE = 'request_sha256 must have 32 bytes', DETAIL = format('It has %s.', length(sha256)),
      HINT = 'Pass idempotency_fingerprint(method, path, body), or another SHA-256 value.';
  END IF;

  -- A switch of the installation can drop our functions while this waits, so it comes before any further call of one.
  LOCK TABLE @extschema@.idempotency_keys IN ROW EXCLUSIVE MODE; -- so that the INSERT waits for keys only
  IF to_regproc('@extschema@.idempotency_check_completed') IS NULL THEN
    RAISE serialization_failure USING MESSAGE = 'the functions of pg_idempotency were replaced at the same moment', HINT = 'Run the transaction again.';
  ELSIF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
    -- The IFs are nested, because this query cannot be planned without Citus.
    IF EXISTS (
      SELECT FROM pg_catalog.pg_dist_partition
      WHERE partmethod <> 'n' OR repmodel = 't' OR colocationid <> 0)
    THEN
      RAISE object_not_in_prerequisite_state USING
        MESSAGE = 'the idempotency keys are not distributed',
        DETAIL = 'Citus could commit a write on a worker without its key, so a retry would write '
          'again.',
        HINT = 'Install the files of the extension on every node. Then run as a superuser: '
          'migrations/migrate extension CONNINFO, and '
          'migrations/migrate up CONNINFO migrations/citus';
    END IF;
  END IF;

  IF current_setting('lock_timeout') = '0' THEN
    wait_timeout := '10s';
    IF NOT @extschema@.idempotency_setting_is('wait_timeout', '10s') THEN
      wait_timeout := ceil(
        extract(epoch FROM @extschema@.idempotency_setting('wait_timeout'::text)::interval) * 1000);
    END IF;
  END IF;

  -- A row that is not visible yet belongs to a request that ran at the same time. It never counts as expired. So the clock is read after the row.
  -- SERIALIZABLE never sees such a row, and this read would make it conflict with the requests of other keys.
  IF current_setting('transaction_isolation') <> 'serializable' THEN
    SELECT k.created_at INTO before FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id;
  END IF;
  called_at := coalesce(at, clock_timestamp());
  IF ttl IS NULL AND @extschema@.idempotency_setting_is('key_ttl', '1d') THEN
    ttl := interval '24 hours';
  ELSIF ttl IS NULL THEN
    ttl := make_interval(
      secs => extract(epoch FROM @extschema@.idempotency_setting('key_ttl'::text)::interval));
  END IF;
  ends_at := (called_at AT TIME ZONE 'UTC' + ttl) AT TIME ZONE 'UTC'; -- where each day has 24 hours
  IF ends_at <= called_at THEN
    IF NOT isfinite(called_at) THEN
      RAISE invalid_parameter_value USING MESSAGE = '"at" must be finite', HINT = 'Leave it out to use the server''s clock.';
    END IF;
    RAISE invalid_parameter_value USING MESSAGE = 'ttl must be positive', HINT = 'Pass an interval such as ''24 hours'', or leave it out to use idempotency.key_ttl.';
  END IF;
  IF NOT @extschema@.idempotency_setting_is('refuse_late_retries', 'off') THEN
    IF @extschema@.idempotency_setting('refuse_late_retries'::text) = 'on' THEN
      -- The key lives at least until its deadline. So a wrong clock never leaves a time in which it
      -- is neither known nor refused.
      made_at := @extschema@.idempotency_time_in(dated_key);
      is_too_new := made_at > ends_at;
      deadline := (made_at AT TIME ZONE 'UTC' + ttl) AT TIME ZONE 'UTC';
      ends_at := greatest(ends_at, deadline);
    END IF;
  END IF;
  IF attempt IS NOT NULL THEN
    takeover_seconds := @extschema@.idempotency_takeover_seconds();
    case_ttl := nullif(@extschema@.idempotency_setting('unknown_outcome_ttl'::text), 'never');
    keep_until := greatest(ends_at, called_at + make_interval(
      secs => takeover_seconds + extract(epoch FROM coalesce(case_ttl, '1 day'))));
    times := jsonb_strip_nulls(jsonb_build_object('expires_at', ends_at, 'keep_until', keep_until,
      'takeover_seconds', takeover_seconds, 'case_expires', case_ttl > '0'));
    status := @STATUS_UNMARKED@;
    IF marks_first THEN
      status := @STATUS_MARKED@;
      IF current_setting('synchronous_commit') = 'off' THEN
        SET LOCAL synchronous_commit = local; -- idempotency_set_mark says why
      END IF;
      -- A marked key stays until it gets a response or is settled, unless its claim has a limit.
      keep_until := CASE WHEN case_ttl IS NULL THEN 'infinity' ELSE keep_until END;
    END IF;
  END IF;

  FOR tries IN 1..1000 LOOP
    BEGIN
      ignored := CASE WHEN wait_timeout IS NOT NULL THEN set_config('lock_timeout', wait_timeout, true) END;
      IF has_steps THEN -- a rollback brings that row back
        DELETE FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id AND k.response_status = @STATUS_IN_STEPS@
        AND @extschema@.idempotency_is_same_request(k.request_sha256::bytea, sha256);
      END IF;
      INSERT INTO @extschema@.idempotency_keys (principal_id, key, action, request_sha256,
        response_status, response_body, resource_id, created_at, expires_at)
      VALUES (principal, id, action, sha256,
        status, times, attempt, called_at, coalesce(keep_until, ends_at))
      ON CONFLICT (principal_id, key) DO NOTHING
      RETURNING ctid INTO place;
      ignored := CASE WHEN wait_timeout IS NOT NULL THEN set_config('lock_timeout', '0', true) END;
    EXCEPTION WHEN lock_not_available OR foreign_key_violation OR unique_violation THEN
      GET STACKED DIAGNOSTICS error_message = MESSAGE_TEXT, error_detail = PG_EXCEPTION_DETAIL, error_context = PG_EXCEPTION_CONTEXT;
      -- From PostgreSQL 19 on, the check of the foreign key runs no statement. A wait for a key is then known by the name of our table, which the
      -- context has in front of our own statement.
      IF SQLSTATE = '55P03' AND (error_context LIKE '%FOR KEY SHARE%' OR current_setting('server_version_num')::integer >= 190000
        AND strpos(split_part(error_context, '@extschema@.idempotency_keys', 1), 'idempotency_keys') = 0)
      THEN
        RAISE; -- it waited for the row of the principal
      ELSIF SQLSTATE = '23505' THEN
        IF error_detail NOT LIKE '%(principal_id, key)=%' THEN
          RAISE; -- an index of the owner's
        END IF;
        RAISE serialization_failure USING MESSAGE = 'another request inserted this key at the same moment',
          DETAIL = 'A unique index on the table idempotency_keys is being built.', HINT = 'Run the transaction again.';
      ELSIF is_http THEN
        result.outcome := CASE SQLSTATE WHEN '55P03' THEN 'waited' ELSE 'unknown_principal' END;
        RETURN result;
      ELSIF SQLSTATE = '55P03' THEN
        RAISE SQLSTATE 'IK001' USING MESSAGE = 'the first request with this key is still running',
          DETAIL = 'Another transaction is using the key, and the wait for it reached lock_timeout.', HINT = 'Roll back, and retry later with the same key.';
      END IF;
      RAISE foreign_key_violation USING MESSAGE = error_message, DETAIL = error_detail, HINT = 'Insert the principal first, or pass the id of an existing one.';
    END;
    IF FOUND THEN
      IF deadline IS NOT NULL THEN
        -- The clock is read again, since the cleanup may have deleted the key meanwhile.
        IF has_steps IS NULL AND (is_too_new OR coalesce(at, clock_timestamp()) >= deadline) THEN
          DELETE FROM @extschema@.idempotency_keys AS k
          WHERE k.principal_id = principal AND k.key = id;
          result.outcome := CASE WHEN is_too_new THEN 'too_new' ELSE 'too_old' END;
          RETURN result;
        END IF;
      END IF;
      ignored := set_config('idempotency_claim.place', place::text, true);
      RETURN ('started', NULL, NULL, NULL, ends_at, called_at, has_steps)::@extschema@.idempotency_claim_result;
    END IF;

    SELECT k.*, k.state <> 'completed' AND k.response_status IS NOT DISTINCT FROM 0 AS is_ours INTO stored
    FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id;
    IF NOT FOUND THEN
      CONTINUE; -- it was deleted in between
    ELSIF stored.expires_at <= called_at AND NOT stored.is_ours
      AND (stored.created_at = before OR current_setting('transaction_isolation') = 'serializable') THEN
      -- The function keeps the planner from the index on expires_at, in which it would read all expired keys.
      DELETE FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id AND timestamptz_le(k.expires_at, called_at);
      CONTINUE;
    END IF;
    result.outcome := CASE
      WHEN stored.state <> 'completed' THEN 'in_progress'
      WHEN @extschema@.idempotency_is_same_request(stored.request_sha256::bytea, sha256) THEN 'replay'
      WHEN @extschema@.idempotency_is_comparable(stored.request_sha256::bytea, sha256) THEN 'reuse'
      ELSE 'other_secret'
    END;
    IF result.outcome <> 'replay' THEN
      result.created_at := stored.created_at;
      RETURN result;
    ELSIF stored.response_status IS DISTINCT FROM @STATUS_IN_STEPS@ THEN
      result := ('replay', stored.response_status, stored.response_body, stored.resource_id, stored.expires_at, stored.created_at, NULL);
      RETURN result;
    END IF;
    has_steps := true;
  END LOOP;
  RAISE object_not_in_prerequisite_state USING MESSAGE = 'table idempotency_keys does not keep the key', DETAIL = 'Its row was neither inserted nor found, 1000 times.',
    HINT = 'Look for a trigger, a rule or a row-level security policy on the table that drops or hides rows.';
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_claim(
  uuid, uuid, text, bytea, interval, timestamptz, boolean, uuid, uuid, boolean) IS
'Internal: claims a key, or says why the request cannot have it.';

CREATE FUNCTION @extschema@.idempotency_require_answer(outcome text) RETURNS void LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  IF outcome = 'too_old' THEN
    RAISE SQLSTATE 'IK006' USING MESSAGE = 'the key is too old', DETAIL = 'It is unknown and older than its ttl, so its first request may have been forgotten.',
      HINT = 'Check whether the first request took effect before you use a new key.';
  ELSIF outcome = 'too_new' THEN
    RAISE SQLSTATE 'IK006' USING MESSAGE = 'the time in the key is too far ahead', DETAIL = 'It is more than one ttl after the time of the server.',
      HINT = 'Correct the clock of the client.';
  ELSIF outcome = 'other_secret' THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'the key is stored under another secret',
      DETAIL = 'A library has keyed its fingerprint, '
        'so this request cannot be compared with the first one.',
      HINT = 'Send the request through a library that has the same secret.';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_require_answer(text) IS
'Internal: raises the error for an outcome of a claim that idempotency_begin cannot return.';

CREATE FUNCTION @extschema@.idempotency_begin(principal_id uuid, key uuid, action text, request_sha256 bytea, ttl interval DEFAULT NULL, at timestamptz DEFAULT NULL)
RETURNS @extschema@.idempotency_begin_result LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  claim @extschema@.idempotency_claim_result := @extschema@.idempotency_claim(principal_id, key, action, request_sha256, ttl, at, false, key);
  ignored text;
BEGIN
  IF claim.outcome = 'started' THEN
    ignored := @extschema@.idempotency_watch_client() || @extschema@.idempotency_limit_idle_time();
  ELSE
    PERFORM @extschema@.idempotency_require_answer(claim.outcome);
  END IF;
  RETURN (claim.outcome, claim.response_status, claim.response_body, claim.resource_id, claim.expires_at);
END
$$;

CREATE FUNCTION @extschema@.idempotency_check_size(bytes integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  largest bigint := pg_size_bytes(@extschema@.idempotency_setting('response_limit'::text));
BEGIN
  IF bytes > largest THEN
    RAISE program_limit_exceeded USING MESSAGE = 'the response is too large to be stored',
      DETAIL = format('It has %s bytes, and idempotency.response_limit allows %s.', bytes, largest),
      HINT = 'Return the id of the resource instead of its content, or set idempotency.response_limit higher.';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_check_size(integer) IS
'Internal: raises an error if a response is larger than response_limit.';

-- Usually the row is that of the last claim. A search in the index would make SERIALIZABLE transactions conflict with the requests of other keys, and so would
-- a scan of a small table. Returns NULL if the row was deleted with its principal.
CREATE FUNCTION @extschema@.idempotency_place(principal uuid, id uuid) RETURNS tid LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
  place tid := nullif(current_setting('idempotency_claim.place', true), '');
BEGIN
  PERFORM FROM @extschema@.idempotency_keys AS k WHERE k.ctid = place AND (k.principal_id, k.key, k.state, k.response_status) = (principal, id, 'in_progress', 0);
  IF NOT FOUND THEN
    SELECT k.ctid INTO place FROM @extschema@.idempotency_keys AS k WHERE (k.principal_id, k.key, k.state, k.response_status) = (principal, id, 'in_progress', 0);
  END IF;
  IF place IS NULL THEN
    IF current_setting('idempotency_claim.place', true) <> '' AND @extschema@.idempotency_principal_is_deleted('@extschema@.idempotency_keys'::regclass, principal) THEN
      RETURN NULL;
    END IF;
    RAISE SQLSTATE 'IK003' USING MESSAGE = 'this transaction has no such key in progress',
      DETAIL = 'Only the transaction that started a key can complete it, and only once.',
      HINT = 'Call idempotency_begin first, and complete the key if the outcome is started.';
  END IF;
  RETURN place;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_place(uuid, uuid) IS
'Internal: finds the row of a key that this transaction started.';

-- A negative status says that response_body is a whole response: {"headers": {NAME: VALUE}, "body": TEXT}, or "base64" in place of "body".
-- The row of an attempt with own commits needs expiry, when its response will expire. claim is that of idempotency_close.
CREATE FUNCTION @extschema@.idempotency_store(
  principal_id uuid, key uuid, response_status integer, response_body jsonb, resource_id uuid,
  expiry timestamptz DEFAULT NULL, claim jsonb DEFAULT NULL)
RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
  place tid := nullif(current_setting('idempotency_claim.place', true), '');
  writer xid;
BEGIN
  FOR tries IN 1..2 LOOP
    -- A request may outlive its ttl. The life of its key then starts now, so that a retry still finds the response.
    UPDATE @extschema@.idempotency_keys AS k
    SET state = 'completed', response_status = $3, response_body = $4, resource_id = $5,
      expires_at = CASE
        WHEN coalesce(expiry, k.expires_at) > clock_timestamp() THEN coalesce(expiry, k.expires_at)
        ELSE clock_timestamp() + make_interval(secs => extract(epoch FROM coalesce(expiry, k.expires_at) - k.created_at))
      END
    WHERE k.ctid = place AND k.principal_id = $1 AND k.key = $2
    AND (k.response_status = 0 OR expiry IS NOT NULL)
    RETURNING k.xmin INTO writer;
    IF FOUND THEN
      RETURN writer <> xid(pg_current_xact_id());
    END IF;
    place := @extschema@.idempotency_place($1, $2);
    IF place IS NULL THEN
      PERFORM @extschema@.idempotency_require_no_retry('@extschema@'::regnamespace, $1, claim);
      RETURN false;
    END IF;
  END LOOP;
  RAISE SQLSTATE 'IK003' USING MESSAGE = 'this transaction has no such key in progress', DETAIL = 'Its row is there, but could not be updated.',
    HINT = 'Look for a trigger, a rule or a row-level security policy on the table that drops or hides rows.';
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_store(
  uuid, uuid, integer, jsonb, uuid, timestamptz, jsonb) IS
'Internal: completes a key, and returns whether it did so inside of a savepoint.';

-- client/core/final_status.hpp has the same list for C++. The planner puts it in the place of each call.
CREATE FUNCTION @extschema@.idempotency_final_errors() RETURNS integer[] LANGUAGE sql IMMUTABLE
RETURN ARRAY[400, 403, 404, 409, 410, 412, 413, 415, 422];

COMMENT ON FUNCTION @extschema@.idempotency_final_errors() IS
'Internal: the statuses of the errors that are stored.';

CREATE FUNCTION @extschema@.idempotency_complete(principal_id uuid, key uuid, response_status integer, response_body jsonb DEFAULT NULL, resource_id uuid DEFAULT NULL)
RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF $3 IS NULL THEN
    PERFORM @extschema@.idempotency_require('response_status', NULL);
  ELSIF $3 NOT BETWEEN 200 AND 299 AND $3 <> ALL (@extschema@.idempotency_final_errors()) THEN
    RAISE SQLSTATE 'IK004' USING MESSAGE = format('status %s is not final', $3),
      DETAIL = (
        SELECT format('Final are 200 to 299, %s and %s.', array_to_string(trim_array(errors, 1), ', '), errors[cardinality(errors)])
        FROM @extschema@.idempotency_final_errors() AS errors),
      HINT = 'ROLLBACK, so that a retry runs the operation again.';
  END IF;
  PERFORM @extschema@.idempotency_check_size(pg_column_size($4)), @extschema@.idempotency_store($1, $2, $3, $4, $5);
  RETURN $4;
END
$$;

CREATE FUNCTION @extschema@.idempotency_save_final(principal_id uuid, key uuid, action text, request_sha256 bytea, response_status integer, response_body jsonb DEFAULT NULL,
  resource_id uuid DEFAULT NULL, ttl interval DEFAULT NULL, at timestamptz DEFAULT NULL)
RETURNS @extschema@.idempotency_begin_result LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  claim @extschema@.idempotency_claim_result;
  result @extschema@.idempotency_begin_result;
BEGIN
  IF response_status BETWEEN 200 AND 299 THEN
    RAISE SQLSTATE 'IK004' USING MESSAGE = 'idempotency_save_final stores errors only', DETAIL = 'A success has to commit together with its effect.',
      HINT = 'Call idempotency_complete for it.';
  END IF;
  claim := @extschema@.idempotency_claim(principal_id, key, action, request_sha256, ttl, at, false, key);
  PERFORM @extschema@.idempotency_require_answer(claim.outcome);
  result := (claim.outcome, claim.response_status, claim.response_body, claim.resource_id, claim.expires_at);
  IF result.outcome = 'started' THEN
    PERFORM @extschema@.idempotency_complete(principal_id, key, response_status, response_body, resource_id);
    result := ('replay', response_status, response_body, resource_id, result.expires_at);
  END IF;
  RETURN result;
END
$$;

-- This trigger runs with the rights of the owner, from whom only a forced policy hides a row.
CREATE FUNCTION @extschema@.idempotency_check_completed() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
  place tid;
  has_policies boolean;
  earlier_principal text;
BEGIN
  has_policies := row_security_active(TG_RELID);
  PERFORM FROM pg_class WHERE oid = TG_RELID AND pg_has_role(relowner, CURRENT_USER, 'MEMBER');
  IF NOT FOUND OR TG_RELID IS DISTINCT FROM to_regclass('@extschema@.idempotency_keys') THEN
    RAISE insufficient_privilege USING MESSAGE = 'the functions of pg_idempotency do not belong to the owner of the table idempotency_keys',
      DETAIL = 'The table has a new owner, or the schema a new name.',
      HINT = 'Run migrations/migrate up as the owner of the functions, who must be a member of the '
        'role that owns the table. If only the table belongs to a superuser, give it to the owner '
        'of the functions instead.';
  END IF;
  place := currtid2('@extschema@.idempotency_keys', NEW.ctid); -- of the newest version of the row; see idempotency_place
  IF has_policies THEN
    -- A row that was never updated is still open, or was deleted. Only a look at it tells which.
    IF place = NEW.ctid AND NOT EXISTS (
      SELECT FROM pg_policy, unnest(polroles) AS role, pg_get_expr(polqual, polrelid) AS condition
      WHERE polrelid = TG_RELID AND polpermissive AND polcmd IN ('r', '*') AND (role = 0 OR pg_has_role(role, 'USAGE'))
      AND (condition NOT LIKE '%expires_at%' OR condition LIKE '%principal_id%')) -- not the policy for the cleanup
    THEN
      RAISE SQLSTATE 'IK002' USING MESSAGE = 'an idempotency key may still be in progress',
        DETAIL = 'It has no response, and row-level security hides it from the owner of the table, who checks that.',
        HINT = format('Let the policy for app.principal apply to %I too, as with: '
          'ALTER POLICY own_keys ON %s TO PUBLIC;', CURRENT_USER, '@extschema@.idempotency_keys');
    END IF;
    earlier_principal := current_setting('app.principal', true);
    PERFORM set_config('app.principal', NEW.principal_id::text, true);
  END IF;
  PERFORM FROM @extschema@.idempotency_keys AS k WHERE k.ctid = place AND k.state = 'in_progress'
  AND coalesce(k.response_status, 0) NOT IN (@STATUS_UNMARKED@, @STATUS_MARKED@); -- those of an attempt with own commits
  IF FOUND THEN
    RAISE SQLSTATE 'IK002' USING MESSAGE = 'an idempotency key is still in progress', DETAIL = 'This transaction started a key and did not complete it.',
      HINT = 'Call idempotency_complete or idempotency_end_request before COMMIT, or ROLLBACK.';
  ELSIF has_policies THEN
    PERFORM set_config('app.principal', earlier_principal, true);
  END IF;
  RETURN NULL;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_check_completed() IS
'Internal: the trigger that refuses a COMMIT while a started key has no response.';

CREATE CONSTRAINT TRIGGER idempotency_check_completed AFTER INSERT OR UPDATE ON @extschema@.idempotency_keys DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW WHEN (NEW.response_status = 0) EXECUTE FUNCTION @extschema@.idempotency_check_completed();

-- A UUIDv8 with bits of the SHA-256 of the parts, each with its length.
CREATE FUNCTION @extschema@.idempotency_key(VARIADIC parts text[]) RETURNS uuid LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  part text;
  bytes bytea := '';
  hash bytea;
BEGIN
  IF array_position(parts, NULL) IS NOT NULL THEN
    RAISE null_value_not_allowed USING MESSAGE = 'parts must have values, and none of them null', HINT = 'Use coalesce for a value that may be null.';
  ELSIF parts IS NULL OR cardinality(parts) = 0 THEN
    RETURN NULL;
  END IF;
  FOREACH part IN ARRAY parts LOOP
    bytes := bytes || convert_to(concat(length(convert_to(part, 'UTF8')), ':', part), 'UTF8');
  END LOOP;
  hash := sha256(bytes);
  hash := set_byte(set_byte(hash, 6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128);
  RETURN encode(substr(hash, 1, 16), 'hex')::uuid;
END
$$;
