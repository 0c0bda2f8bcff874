-- The check of deferred constraints. The extension has these two in C, and ../deferred.sql has what
-- both installations share.

-- Each deferrable constraint has such a trigger. To read 4 MB of them costs more than the checks.
CREATE FUNCTION @extschema@.idempotency_has_deferrable()
RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN pg_relation_size('pg_trigger') > 4194304 OR EXISTS (
    SELECT FROM pg_trigger WHERE tgdeferrable AND tgname <> 'idempotency_check_completed');
END
$$;

CREATE PROCEDURE @extschema@.idempotency_check_deferred(every boolean DEFAULT false)
LANGUAGE plpgsql
AS $$
BEGIN
  CALL @extschema@.idempotency_check_by_name(every);
END
$$;

GRANT EXECUTE ON ROUTINE
  @extschema@.idempotency_has_deferrable,
  @extschema@.idempotency_check_deferred
TO PUBLIC;
