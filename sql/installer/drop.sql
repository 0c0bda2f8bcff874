-- Removes the functions of either installation. The keys and the settings stay. An update of the
-- SQL-only installation removes only internal functions, whose arguments and results can differ in
-- each version.
DO $$
DECLARE
  installed text := current_setting('idempotency_migrate.installed');
  is_update boolean := installed = 'portable'
    AND current_setting('idempotency_migrate.wanted', true) IS NOT DISTINCT FROM 'portable';
  -- These objects are the public API that applications use, so an update replaces them in place,
  -- and does not drop them. Each name lacks its prefix idempotency_.
  released text[] := '{begin, begin_request, check_deferred, check_statement, cleanup, close,
    complete, configure, end_request, end_with_headers, erase, find_request, fingerprint,
    grant, has_deferrable, install, key, key_of_header, lookup, mark, open, open_cases, release,
    resolve, save_final, schedule_cleanup, setting, stats, stored_secrets, unknown_outcomes,
    version, prolong_cases, release_case, remove_secrets, reopen_case, resolve_case,
    unfinished_requests, unfinished_stats, waiting,
    begin_result, claim_result, end_result, ending, http_response, next}';
  before json := current_setting('idempotency_migrate.before');
  statement text;
  dependents text;
BEGIN
  IF installed = 'none' OR NOT current_setting('idempotency_migrate.replace')::boolean THEN
    RETURN;
  END IF;

  IF installed = 'extension' THEN
    DROP EXTENSION pg_idempotency;
    RETURN;
  END IF;

  IF is_update THEN
    FOR statement IN
      SELECT format('DROP %s %s', kind, object)
      FROM json_to_recordset(before) AS before (
        oid oid, kind text, name text, object text, signature text, owner oid, is_ours boolean)
      WHERE is_ours
      AND (substr(name, length('idempotency_') + 1) <> ALL (released)
        -- The list "released" spares public objects by name. This function of format 1 was
        -- internal, and only shares its name with a public function, so drop it too.
        OR signature = 'idempotency_key_of_header(text)'
        -- Drop an object of another role too. The caller cannot replace such an object, but may
        -- drop it if the caller owns the schema.
        OR NOT pg_has_role(owner, 'USAGE'))
      ORDER BY array_position('{TRIGGER, VIEW, ROUTINE, TYPE}', kind), oid DESC
    LOOP
      BEGIN
        EXECUTE statement;
      EXCEPTION WHEN dependent_objects_still_exist THEN
        NULL; -- the object stays, and create_portable.sql replaces it in place
      END;
    END LOOP;
    RETURN;
  END IF;

  -- We drop all objects of one kind in a single DROP, so that dependencies among them do not
  -- matter. DROP TRIGGER takes only one name, so each trigger gets its own statement.
  FOR statement IN
    SELECT format('DROP %s %s', kind, string_agg(object, ', '))
    FROM json_to_recordset(before) AS before (kind text, object text, is_ours boolean)
    WHERE is_ours
    GROUP BY kind, CASE kind WHEN 'TRIGGER' THEN object END
    ORDER BY array_position('{TRIGGER, VIEW, ROUTINE, TYPE}', kind)
  LOOP
    EXECUTE statement;
  END LOOP;
EXCEPTION WHEN dependent_objects_still_exist THEN
  -- PostgreSQL's own hint, CASCADE, would remove a policy or a view of the application.
  GET STACKED DIAGNOSTICS dependents = PG_EXCEPTION_DETAIL;
  RAISE dependent_objects_still_exist USING
    MESSAGE = 'the functions of pg_idempotency cannot be dropped, '
      'because other objects depend on them',
    DETAIL = dependents,
    HINT = 'Stop your services, save the definitions of these objects, and drop them. '
      'After a switch, create them again before your services start.';
END
$$;
