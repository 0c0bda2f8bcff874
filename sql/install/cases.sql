-- Keeps the open cases that version 1 has stored with an expiry. This reads the whole table, so it
-- happens only in the first update, which sql/install/settings.sql recognizes.

CREATE FUNCTION @extschema@.idempotency_install_cases(home regnamespace)
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET DateStyle = ISO
AS $$
DECLARE
  keys regclass := home || '.idempotency_keys';
  owner regrole := (SELECT relowner FROM pg_class WHERE oid = keys);
  has_extension boolean := @is_extension@;
  case_ttl text;
  takeover_after interval;
  keep_cases text;
  is_forced boolean;
  replication_role text := current_setting('session_replication_role');
  skips_triggers boolean := current_setting('is_superuser')::boolean
    AND (SELECT rolsuper FROM pg_roles WHERE oid = owner);
  cases bigint;
BEGIN
  IF current_setting('idempotency_install.is_first', true) IS DISTINCT FROM 'on' THEN
    RETURN;
  END IF;
  SET LOCAL idempotency_install.is_first = off;
  EXECUTE format('SELECT %s.idempotency_setting($1)', home)
  INTO takeover_after
  USING 'takeover_after'::text;
  -- A session of the SQL-only installation may still remember the default of version 1.
  EXECUTE format(CASE WHEN has_extension
    THEN 'SELECT %s.idempotency_setting($1)'
    ELSE 'SELECT lower(btrim(value)) FROM %s.idempotency_settings WHERE name = $1'
  END, home)
  INTO case_ttl
  USING 'unknown_outcome_ttl'::text;
  IF case_ttl <> 'never' THEN
    RETURN;
  END IF;

  -- The condition is that of idempotency_state_of_attempt, in the immutable functions that Citus
  -- allows in an UPDATE. We must not lock the row of a running attempt, because its request would
  -- wait for us, while we wait for a lock on the whole table.
  keep_cases := format($query$
    UPDATE %s
    SET expires_at = 'infinity', response_body = response_body - 'case_expires'
    WHERE expires_at < 'infinity' AND CASE
      WHEN state <> 'in_progress' OR response_status IS DISTINCT FROM @STATUS_MARKED@ THEN false
      WHEN response_body ? 'first_status'
      THEN NOT response_body @? '$.first_status ? (@ < 500 && @ != 408)'
      ELSE created_at AT TIME ZONE 'UTC' + make_interval(
        secs => greatest((response_body -> 'takeover_seconds')::integer, %s)) <= %L
    END$query$, keys, extract(epoch FROM takeover_after), clock_timestamp() AT TIME ZONE 'UTC');

  -- The UPDATE can run triggers and other code, so it runs as the table's owner. If that is still a
  -- superuser, we skip the triggers, because any role with GRANT ALL could have added one.
  IF skips_triggers THEN
    SET LOCAL session_replication_role = replica;
  END IF;
  IF has_extension THEN
    EXECUTE format('SELECT %s.idempotency_run_as_owner($1, $2)', home)
    INTO cases
    USING keys, keep_cases;
  ELSIF pg_has_role(owner, 'USAGE') AND (
    -- An owner who could replace this very function has nothing to gain.
    SELECT pg_has_role(owner, proowner, 'MEMBER')
    FROM pg_proc
    WHERE oid = to_regprocedure(home || '.idempotency_install_cases(regnamespace)'))
  THEN
    is_forced := row_security_active(keys);
    IF is_forced THEN
      EXECUTE format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', keys);
    END IF;
    EXECUTE keep_cases;
    GET DIAGNOSTICS cases = ROW_COUNT;
    IF is_forced THEN
      EXECUTE format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', keys);
    END IF;
  END IF;
  IF skips_triggers THEN
    PERFORM set_config('session_replication_role', replication_role, true);
  END IF;
  IF cases > 0 THEN
    RETURN NEXT 'open cases that now stay until they are settled: ' || cases;
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_cases(regnamespace) IS
'Internal: in the first update from version 1, lets the open cases stay until they are settled.';
