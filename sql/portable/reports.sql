-- The reports on the keys. A role can be allowed to call them without being allowed to read the
-- table idempotency_keys.
--
-- The reports run with the privileges of their owner. The owner of the schema could gain those
-- privileges by replacing a function that a report calls by name. So the reports' bodies are in
-- standard SQL (BEGIN ATOMIC), whose calls PostgreSQL resolves when it creates the report. A
-- function that a report calls can then be dropped only together with that report.

-- Returns the table of keys, or raises an error if a report would silently miss keys. With FORCE
-- ROW LEVEL SECURITY, the policies apply to the reports too. For the report idempotency_lookup, a
-- policy that shows the keys of app.principal is enough. A report on all keys needs a policy that
-- hides nothing.
CREATE FUNCTION @extschema@.idempotency_keys_to_read(needs_all_keys boolean)
RETURNS regclass
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys regclass;
BEGIN
  -- We lock the tables before we check their owner. A statement that has waited for a lock looks
  -- the table's name up again, and by then the schema's owner may have replaced the table.
  BEGIN
    LOCK ONLY @extschema@.idempotency_keys, @extschema@.idempotency_settings IN ACCESS SHARE MODE;
    keys := to_regclass('@extschema@.idempotency_keys');
  EXCEPTION WHEN undefined_table OR invalid_schema_name OR insufficient_privilege THEN
    NULL; -- the next check fails, and has a better message
  END;
  IF (
    SELECT count(*) < 2
    FROM pg_class
    WHERE oid IN (keys, to_regclass('@extschema@.idempotency_settings'))
    AND pg_has_role(relowner, CURRENT_USER, 'MEMBER'))
  THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'the functions of pg_idempotency do not belong to '
        'the owner of the table idempotency_keys',
      HINT = 'Run migrations/migrate up as the owner of the functions, who must be a member of the '
        'role that owns the table. If only the table belongs to a superuser, give it to the owner '
        'of the functions instead.';
  ELSIF row_security_active(keys) AND NOT (
    SELECT coalesce(bool_and(polpermissive) AND bool_or(
      condition = 'true' OR NOT needs_all_keys AND condition LIKE '%''app.principal''%'), false)
    FROM pg_policy, pg_get_expr(polqual, polrelid) AS condition
    WHERE polrelid = keys AND polcmd IN ('r', '*')
    AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE role = 0 OR pg_has_role(role, 'USAGE')))
  THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'row-level security hides keys from the owner of their table',
      DETAIL = 'The policies of idempotency_keys are forced on its owner, who reads it for you.',
      HINT = format('If that role may read the keys of all users, run: '
        'CREATE POLICY reports ON %s FOR SELECT TO %I USING (true);', keys, CURRENT_USER);
  END IF;
  RETURN keys;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_keys_to_read(boolean) IS
'Internal: the table of keys, if it is ours and no policy hides the keys that a report needs.';

CREATE FUNCTION @extschema@.idempotency_lookup(
  user_id text, key text, tenant text DEFAULT NULL, guest boolean DEFAULT false)
RETURNS TABLE (
  outcome text, action text, created_at timestamptz, status integer, resource_id uuid,
  principal_id uuid, stored_key uuid, meaning text)
LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
  SELECT request.*
  FROM @extschema@.idempotency_keys_to_read(false) AS keys,
    @extschema@.idempotency_read_request(
      keys, @extschema@.idempotency_silent_since(), user_id, key, tenant, guest) AS request;
END;

CREATE FUNCTION @extschema@.idempotency_open_cases()
RETURNS TABLE (cases bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
  SELECT counted.*
  FROM @extschema@.idempotency_keys_to_read(true) AS keys,
    @extschema@.idempotency_count_open_cases(
      keys, @extschema@.idempotency_silent_since()) AS counted;
END;

CREATE FUNCTION @extschema@.idempotency_unfinished_stats()
RETURNS TABLE (requests bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
  SELECT counted.*
  FROM @extschema@.idempotency_keys_to_read(true) AS keys,
    @extschema@.idempotency_count_unfinished(
      keys, @extschema@.idempotency_silent_since()) AS counted;
END;

CREATE FUNCTION @extschema@.idempotency_stored_secrets(sample integer DEFAULT 20000)
RETURNS TABLE (action text, reason text, responses bigint)
LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
  SELECT *
  FROM @extschema@.idempotency_search_secrets(@extschema@.idempotency_keys_to_read(true), sample);
END;
