-- The version and the settings, in PL/pgSQL.

-- idempotency-doctor reads the version from the text of this function, so its body keeps this shape.
CREATE FUNCTION @extschema@.idempotency_version() RETURNS text LANGUAGE sql STABLE AS $$SELECT '@version@'$$;

-- migrate reads the version from the name of this constraint. That runs no code, and works after a dump without data or comments.
CREATE DOMAIN @extschema@.idempotency_installed_version AS text CONSTRAINT "@version@" CHECK (true);

CREATE FUNCTION @extschema@.idempotency_read_setting(name text) RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  setting text := 'idempotency.' || name;
  defaults jsonb := '{"key_ttl": "1d", "key_format": "auto", "wait_timeout": "10s", "cleanup_interval": "5min", "cleanup_batch_size": "1000", "response_limit": "64MB",
    "reuse_status": "422", "error_url": "about:blank", "jsonb_limit": "off", "refuse_late_retries": "off", "takeover_after": "5min", "idle_timeout": "30min",
    "bookkeeping_tables": "", "unknown_outcome_ttl": "never"}';
  value text := nullif(current_setting(setting, true), '');
  -- The session has the library of the extension if the server preloads it, or from before a switch.
  -- That library brings defaults of its own, and refuses the settings of later versions.
  has_library boolean := current_setting('idempotency.version', true) IS NOT NULL;
  source text;
  is_valid boolean;
BEGIN
  IF NOT defaults ? name THEN
    RAISE undefined_object USING MESSAGE = format('there is no setting %s', setting), HINT = 'Pass the name without its prefix, such as ''key_ttl''.';
  ELSIF has_library THEN
    SELECT s.source INTO source FROM pg_settings AS s WHERE s.name = 'idempotency.' || $1;
  END IF;
  IF value IS NULL OR source = 'default' THEN
    value := coalesce((SELECT s.value FROM @extschema@.idempotency_settings AS s WHERE s.name = idempotency_read_setting.name), defaults ->> name);
    IF NOT has_library OR source IS NOT NULL THEN
      BEGIN
        PERFORM set_config(setting, coalesce(nullif(value, ''), ' '), false); -- an empty value means that nobody has read it
      EXCEPTION WHEN invalid_parameter_value THEN
        NULL; -- an older library refuses newer values, such as auto, so this session reads them each time
      END;
    END IF;
  END IF;
  value := btrim(value, E' \t\r\n');
  BEGIN
    CASE name
      WHEN 'key_format' THEN
        value := lower(value COLLATE "C");
        is_valid := value IN ('auto', 'uuidv7', 'uuid', 'text');
      WHEN 'cleanup_batch_size' THEN is_valid := value::integer > 0;
      WHEN 'reuse_status' THEN is_valid := value IN ('422', '409');
      WHEN 'error_url' THEN is_valid := value ~ '^[^[:space:]]+$';
      WHEN 'response_limit' THEN is_valid := pg_size_bytes(value) BETWEEN 1 AND 2147483647;
      WHEN 'jsonb_limit' THEN
        value := CASE lower(value) WHEN 'off' THEN 'off' ELSE value END;
        is_valid := CASE value WHEN 'off' THEN true ELSE pg_size_bytes(value) BETWEEN 1 AND 2147483647 END;
      WHEN 'bookkeeping_tables' THEN
        is_valid := NOT EXISTS (SELECT FROM string_to_table(value, ',') AS entry WHERE cardinality(parse_ident(entry)) > 2);
      WHEN 'refuse_late_retries' THEN
        value := CASE WHEN value::boolean THEN 'on' ELSE 'off' END;
        is_valid := true;
      ELSE
        IF (name, lower(value)) IN (('idle_timeout', 'off'), ('unknown_outcome_ttl', 'never')) THEN
          RETURN set_config('idempotency_valid.' || name, lower(value), false);
        ELSIF value ~* '^[+]?[0-9.]+(e[-+]?[0-9]+)?$' THEN
          value := value::numeric || CASE name WHEN 'wait_timeout' THEN ' ms' ELSE ' s' END;
        END IF;
        is_valid := extract(epoch FROM value::interval) BETWEEN CASE name WHEN 'unknown_outcome_ttl' THEN 86400 ELSE 1e-6 END AND CASE
          WHEN name IN ('wait_timeout', 'idle_timeout') THEN 2147483.647 WHEN name = 'cleanup_interval' THEN 86400 ELSE 2147483647 END;
    END CASE;
  EXCEPTION WHEN data_exception THEN
    is_valid := false;
  END;
  IF NOT is_valid THEN
    RAISE invalid_parameter_value USING MESSAGE = format('invalid value for the setting %s: "%s"', setting, coalesce(current_setting(setting, true), value)),
      DETAIL = format('It must be %s.', CASE name WHEN 'key_format' THEN 'auto, uuidv7, uuid or text' WHEN 'cleanup_batch_size' THEN 'a positive number'
        WHEN 'reuse_status' THEN '422 or 409' WHEN 'error_url' THEN 'a URL, such as https://example.com/errors#{code}'
        WHEN 'jsonb_limit' THEN 'off, or a size below 2 GB, such as 8kB' WHEN 'refuse_late_retries' THEN 'on or off' WHEN 'idle_timeout' THEN 'off, or a duration, such as 2 hours'
        WHEN 'bookkeeping_tables' THEN 'a list of tables, such as audit_log, cache.entries' WHEN 'unknown_outcome_ttl' THEN 'never, or a duration of at least one day'
        WHEN 'response_limit' THEN 'a size below 2 GB, such as 64MB' WHEN 'cleanup_interval' THEN 'a duration of at most one day' ELSE 'a duration, such as 36 hours' END),
      HINT = format('Set it to another value where you have set this one, for example: SELECT %s.idempotency_configure(%L, %L);',
        '@extschema@', name, defaults ->> name);
  END IF;
  RETURN set_config('idempotency_valid.' || name, value, false);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_read_setting(text) IS
'Internal: reads a setting from the table or the defaults, and keeps it for the session.';

-- A value that this session has found valid is not read again. The planner puts this expression in the place of each call.
-- It is still long, and its result has to be parsed. So a request first asks idempotency_setting_is
-- for the default, and comes here for any other value.
CREATE FUNCTION @extschema@.idempotency_setting(name text) RETURNS text LANGUAGE sql
RETURN CASE
  WHEN pg_catalog.current_setting('idempotency.' || name, true) = nullif(pg_catalog.current_setting('idempotency_valid.' || name, true), '')
  THEN pg_catalog.current_setting('idempotency.' || name)
  ELSE @extschema@.idempotency_read_setting(name)
END;

-- The first comparison alone could see a default of the extension's library.
CREATE FUNCTION @extschema@.idempotency_setting_is(name text, value text)
RETURNS boolean
LANGUAGE sql STABLE PARALLEL SAFE
RETURN (pg_catalog.current_setting('idempotency.' || name, true) = value
  AND pg_catalog.current_setting('idempotency_valid.' || name, true) = value) IS TRUE;

COMMENT ON FUNCTION @extschema@.idempotency_setting_is(text, text) IS
'Internal: whether this session has read a setting already, and it still has this value.';

CREATE FUNCTION @extschema@.idempotency_configure(name text, value text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
BEGIN
  PERFORM @extschema@.idempotency_require('name', name);
  PERFORM @extschema@.idempotency_refuse_foreign_code('@extschema@'::regnamespace);
  DELETE FROM @extschema@.idempotency_settings AS s WHERE s.name = name;
  IF value IS NOT NULL THEN
    INSERT INTO @extschema@.idempotency_settings VALUES (name, value) ON CONFLICT ON CONSTRAINT idempotency_settings_pkey DO UPDATE SET value = excluded.value;
  END IF;
  IF current_setting('idempotency.version', true) IS NULL THEN
    PERFORM set_config('idempotency.' || name, '', false);
  ELSE -- the library of the extension refuses an empty value
    PERFORM set_config(s.name, coalesce(value, s.boot_val), false) FROM pg_settings AS s WHERE s.name = 'idempotency.' || name;
  END IF;
  PERFORM @extschema@.idempotency_setting(name);
  -- New sessions would prefer a value from ALTER DATABASE to that of the table.
  IF EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database AS d ON d.oid = setdatabase, unnest(setconfig) AS setting
    WHERE datname = current_database() AND setrole = 0 AND starts_with(setting, format('idempotency.%s=', name))) THEN
    EXECUTE format('ALTER DATABASE %I RESET idempotency.%I', current_database(), name);
  END IF;
END
$$;
