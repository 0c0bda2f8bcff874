-- Creates the table of settings.

CREATE FUNCTION @extschema@.idempotency_install_settings(home regnamespace)
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_settings(regnamespace) IS
'Internal: creates the table of settings if it is missing.';
