-- Checks deferred constraints at the point where a handler would have committed. Releasing a
-- savepoint does not check them, and SET CONSTRAINTS ALL cannot be taken back, so we check the
-- constraints of the written tables by name. Both installations have these functions.
--
-- idempotency_check_deferred is the entry point, and idempotency_check_by_name is the check by
-- name. The extension has two shortcuts (see extension/deferred.cpp). If no constraint is
-- deferrable, it checks nothing. If all deferrable constraints are INITIALLY DEFERRED, it sets ALL
-- to IMMEDIATE and back to DEFERRED, which restores their modes and is nearly free.

-- This procedure has no SET clause, because the application's triggers need the handler's settings.
-- It calls no other function of pg_idempotency, because a role without privileges on our schema
-- runs the procedure's source in a DO block (see idempotency_check_statement).
CREATE PROCEDURE @extschema@.idempotency_check_by_name(every boolean)
LANGUAGE plpgsql
AS $$
DECLARE
  handler_path pg_catalog.text := pg_catalog.current_setting('search_path');
  handler_scans pg_catalog.text := pg_catalog.current_setting('enable_seqscan');
  handler_plans pg_catalog.text := pg_catalog.current_setting('plan_cache_mode');
  has_counters boolean;
  tables pg_catalog.oid[];
  due pg_catalog.oid[];
  checked pg_catalog.oid[] := '{}';
  names record;
  defer_again pg_catalog.text;
BEGIN
  LOOP
    PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
    has_counters := current_setting('track_counts')::boolean;

    -- The written tables can be found through pg_trigger or through pg_locks, so we read whichever
    -- is cheaper. pg_trigger grows with the schema. pg_locks grows with the number of other
    -- transactions, and reading it makes them wait.
    IF every THEN
      tables := ARRAY(SELECT DISTINCT tgrelid FROM pg_trigger WHERE tgdeferrable);
    ELSIF has_counters AND pg_relation_size('pg_trigger')
      <= 32768 + 16384 * (SELECT count(*) FROM pg_snapshot_xip(pg_current_snapshot()))
    THEN
      tables := ARRAY(
        SELECT DISTINCT tgrelid
        FROM pg_trigger
        WHERE tgdeferrable
        AND tgname <> 'idempotency_check_completed'
        AND pg_stat_get_xact_tuples_inserted(tgrelid) + pg_stat_get_xact_tuples_updated(tgrelid)
          + pg_stat_get_xact_tuples_deleted(tgrelid) > 0);
    ELSE
      tables := ARRAY(
        SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock');
    END IF;
    EXIT WHEN cardinality(tables) = 0;

    -- Force the next two queries to use indexes. Their plans are kept for the session, and a
    -- sequential scan that suits small catalogs would become slow when the catalogs grow.
    PERFORM set_config('enable_seqscan', 'off', true),
      set_config('plan_cache_mode', 'force_generic_plan', true);
    -- An INSERT cannot break a foreign key that refers to its table, so triggers that do not fire
    -- on INSERT count only after an UPDATE or DELETE. In tgtype, 4 is the bit of INSERT.
    due := ARRAY(
      SELECT tgconstraint
      FROM unnest(tables) AS written (oid),
        LATERAL (SELECT * FROM pg_trigger WHERE tgrelid = written.oid OFFSET 0) AS triggers
      WHERE tgdeferrable
      AND tgname <> 'idempotency_check_completed'
      AND tgconstraint <> ALL (checked)
      AND (every OR NOT has_counters OR tgtype::integer & 4 <> 0
        OR pg_stat_get_xact_tuples_updated(tgrelid) > 0
        OR pg_stat_get_xact_tuples_deleted(tgrelid) > 0));
    EXIT WHEN cardinality(due) = 0;
    checked := checked || due;

    -- A partition's constraint has a parent constraint on the partitioned table. We follow the
    -- parents to the top, because only the topmost constraint covers a row that moves to another
    -- partition. In SET CONSTRAINTS, a name stands for all constraints of that name in its schema,
    -- and for their children on partitions.
    WITH RECURSIVE upwards AS (
      SELECT c.*
      FROM unnest(due) AS own (oid), LATERAL (
        SELECT conname, connamespace, conparentid, contype
        FROM pg_constraint WHERE oid = own.oid OFFSET 0) AS c
      UNION
      SELECT c.*
      FROM upwards, LATERAL (
        SELECT conname, connamespace, conparentid, contype
        FROM pg_constraint WHERE oid = upwards.conparentid OFFSET 0) AS c
    )
    SELECT
      string_agg(name, ',') FILTER (WHERE all_deferred OR NOT any_deferred) AS alike,
      string_agg(name, ',') FILTER (WHERE any_deferred AND NOT all_deferred) AS unlike,
      string_agg(name, ',') FILTER (WHERE all_deferred) AS deferred,
      bool_or(contype = 't') AS may_write
    INTO names
    FROM upwards AS top,
      format('%s.%I', connamespace::regnamespace, conname) AS name,
      LATERAL (
        SELECT bool_and(condeferred) AS all_deferred, bool_or(condeferred) AS any_deferred
        FROM pg_constraint AS namesake
        WHERE namesake.conname = top.conname AND namesake.connamespace = top.connamespace) AS modes
    WHERE conparentid = 0::oid
    AND has_schema_privilege(connamespace, 'USAGE')
    AND NOT pg_is_other_temp_schema(connamespace);
    defer_again := concat(defer_again, 'SET CONSTRAINTS ' || names.deferred || ' DEFERRED;');

    PERFORM set_config('search_path', handler_path, true),
      set_config('enable_seqscan', handler_scans, true),
      set_config('plan_cache_mode', handler_plans, true);
    IF names.alike IS NOT NULL THEN
      EXECUTE pg_catalog.format('SET CONSTRAINTS %s IMMEDIATE', names.alike);
    END IF;
    -- Several constraints can share a name while only some of them are deferred. SET CONSTRAINTS
    -- cannot restore such a mix, so we check them in a subtransaction and roll it back. PostgreSQL
    -- then checks these constraints again, at the latest at the real commit.
    IF names.unlike IS NOT NULL THEN
      BEGIN
        EXECUTE pg_catalog.format('SET CONSTRAINTS %s IMMEDIATE', names.unlike);
        RAISE SQLSTATE 'IKEND';
      EXCEPTION WHEN SQLSTATE 'IKEND' THEN
        NULL;
      END;
    END IF;
    -- If we have just fired a constraint trigger of the application, it may have written to more
    -- tables. The loop then runs again, to check the constraints of those tables.
    EXIT WHEN names.may_write IS NOT TRUE;
  END LOOP;

  IF defer_again IS NOT NULL THEN
    EXECUTE defer_again;
  END IF;
  PERFORM pg_catalog.set_config('search_path', handler_path, true),
    pg_catalog.set_config('enable_seqscan', handler_scans, true),
    pg_catalog.set_config('plan_cache_mode', handler_plans, true);
END
$$;

COMMENT ON PROCEDURE @extschema@.idempotency_check_by_name(boolean) IS
'Internal: sets the constraints of the written tables to IMMEDIATE, and back.';

CREATE FUNCTION @extschema@.idempotency_check_statement(every boolean DEFAULT false)
RETURNS text
LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
  entry oid := format('%s.idempotency_check_deferred(boolean)', home)::regprocedure;
  by_name oid := format('%s.idempotency_check_by_name(boolean)', home)::regprocedure;
  command text := format('CALL %s.idempotency_check_deferred(%s)', home, every::text);
BEGIN
  IF has_schema_privilege('public', home::oid, 'USAGE')
    AND has_function_privilege('public', entry, 'EXECUTE')
    AND has_function_privilege('public', by_name, 'EXECUTE')
  THEN
    RETURN command;
  END IF;
  -- The handler can switch to a role that may not call idempotency_check_by_name. Every role may
  -- read the source of that procedure, so such a role runs the source in a DO block.
  RETURN 'DO ' || quote_literal(format($block$
    BEGIN
      IF pg_catalog.has_schema_privilege(%1$L::pg_catalog.oid, 'USAGE')
        AND pg_catalog.has_function_privilege(%2$L::pg_catalog.oid, 'EXECUTE')
        AND pg_catalog.has_function_privilege(%3$L::pg_catalog.oid, 'EXECUTE')
      THEN
        %4$s;
      ELSE
        EXECUTE (
          SELECT pg_catalog.format('DO %%L', pg_catalog.concat(%5$L, prosrc, '; END'))
          FROM pg_catalog.pg_proc
          WHERE proname OPERATOR(pg_catalog.=) 'idempotency_check_by_name'
          AND pronamespace OPERATOR(pg_catalog.=) %6$L::pg_catalog.regnamespace::pg_catalog.oid
          AND proargtypes OPERATOR(pg_catalog.=) '16');
      END IF;
    END$block$,
    home::oid, entry, by_name, command,
    format('DECLARE every boolean := %s; BEGIN', every::text), home));
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_check_statement(boolean) IS
'Returns a statement that does the work of `idempotency_check_deferred`, and that every role may '
'run. A library fetches the statement once, and sends it where a handler would have committed. '
'Example: SELECT idempotency_check_statement();';
