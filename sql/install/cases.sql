-- Keeps the open cases of earlier releases.

CREATE FUNCTION @extschema@.idempotency_install_cases(home regnamespace)
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_cases(regnamespace) IS
'Internal: keeps the open cases of earlier releases.';
