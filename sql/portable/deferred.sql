-- The check of deferred constraints. The extension has these two routines in C, and ../deferred.sql
-- has what both installations share.

-- Each deferrable constraint has a deferrable trigger. If pg_trigger is larger than 4 MB, we answer
-- true without looking, because reading it would cost more than the checks.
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
