-- Adds the principal of a request, which is the owner of its key.

CREATE FUNCTION @extschema@.idempotency_add_principal(id uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
  -- We insert only into a table named principals. If the foreign key refers to another table, such
  -- as the application's users, the application has to add the row.
  principals regclass := (
    SELECT confrelid
    FROM pg_constraint
    JOIN pg_class ON pg_class.oid = confrelid
    WHERE conrelid = to_regclass(home || '.idempotency_keys')
    AND contype = 'f'
    AND relname = 'principals'
    LIMIT 1);
BEGIN
  IF principals IS NULL THEN
    RETURN false;
  END IF;
  -- The INSERT has no ON CONFLICT, because Citus would then require the UPDATE privilege too.
  EXECUTE format('INSERT INTO %s (id) VALUES ($1)', principals) USING id;
  RETURN true;
EXCEPTION WHEN unique_violation THEN
  RETURN true; -- a concurrent request was faster
WHEN insufficient_privilege OR integrity_constraint_violation THEN
  RAISE WARNING 'could not add the principal of a request' USING
    DETAIL = SQLERRM || '.',
    HINT = format('Insert it before the request, or decide whether %I may insert into %s.',
      CURRENT_USER, principals);
  RETURN false;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_add_principal(uuid) IS
'Internal: inserts a principal with the privileges of its caller, or returns false if it cannot.';

CREATE FUNCTION @extschema@.idempotency_own_principals()
RETURNS regclass
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  -- Returns the table principals, or null if the application has created it or added columns. In
  -- such a table a row may be a user's account, so we must not add rows with the owner's
  -- privileges.
  SELECT confrelid
  FROM CAST(@home@ AS text) AS home, to_regclass(home || '.principals') AS principals, pg_constraint
  WHERE conrelid = to_regclass(home || '.idempotency_keys') AND confrelid = principals
  -- Either of two signs shows that we have created principals: the COMMENT ON of migration 00001,
  -- or the constraint made_by_pg_idempotency, which idempotency_install adds.
  AND (
    EXISTS (
      SELECT FROM pg_constraint
      WHERE conrelid = principals AND conname = 'made_by_pg_idempotency')
    OR obj_description(principals, 'pg_class') LIKE 'Who sends requests; idempotency keys %')
  AND NOT EXISTS (
    SELECT FROM pg_attribute
    WHERE attrelid = principals AND attnum > 1 AND NOT attisdropped)
$$;

COMMENT ON FUNCTION @extschema@.idempotency_own_principals() IS
'Internal: the table of principals if pg_idempotency has created it, or else null.';

-- A role can have access to the keys and lack INSERT on our principals, after a grant by hand or
-- the restore of an older dump. The extension then adds the row as the owner of that table.
--
-- The body is standard SQL (RETURN) and not a string, so PostgreSQL resolves the functions in it
-- once, at creation. So its call of idempotency_own_principals still works after our schema is
-- renamed.
CREATE FUNCTION @extschema@.idempotency_adds_as_owner()
RETURNS boolean
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
RETURN (
  @is_extension@
  AND NOT pg_catalog.has_table_privilege(@extschema@.idempotency_own_principals(), 'INSERT')
  AND EXISTS (
    SELECT FROM pg_catalog.pg_class AS keys
    WHERE relnamespace = @home@ AND relname = 'idempotency_keys'
    AND pg_catalog.has_table_privilege(keys.oid, 'INSERT'))
) IS TRUE;

COMMENT ON FUNCTION @extschema@.idempotency_adds_as_owner() IS
'Internal: whether idempotency_open adds a principal with the privileges of the owner of that '
'table.';
