-- Who has access to our tables without a grant of the operator.

CREATE FUNCTION @extschema@.idempotency_install_has_schema(home regnamespace)
RETURNS boolean
LANGUAGE sql STABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  SELECT home::text <> 'public' AND NOT EXISTS (
    SELECT FROM (
      SELECT proname FROM pg_proc WHERE pronamespace = home
      UNION ALL
      SELECT relname FROM pg_class WHERE relnamespace = home) AS object (name)
    WHERE name !~ '^idempotency_' AND name NOT IN ('principals', 'principals_pkey'))
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_has_schema(regnamespace) IS
'Internal: whether our schema holds nothing of the application.';

-- The owner of the database settles cases, erases users, chooses the settings, and makes dumps.
CREATE FUNCTION @extschema@.idempotency_install_first_grants(home regnamespace, tables regclass[])
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  has_schema boolean;
  missing text;
BEGIN
  -- A handler may switch to any role, which then calls idempotency_mark. But USAGE on a schema that
  -- we share would also open the functions of the application.
  EXECUTE format('SELECT %s.idempotency_install_has_schema($1)', home) INTO has_schema USING home;
  IF has_schema AND (
    SELECT pg_get_userbyid(nspowner) = CURRENT_USER AND nspacl IS NULL
    FROM pg_namespace
    WHERE oid = home)
  THEN
    EXECUTE format('GRANT USAGE ON SCHEMA %s TO PUBLIC', home);
  END IF;

  FOR missing IN
    EXECUTE format($query$
      SELECT %s.idempotency_install_missing($1, 'pg_database_owner'::regrole, purpose)
      FROM unnest('{service, worker}'::text[]) AS purpose
      UNION
      SELECT format('%%s ON %%s', CASE relname
        WHEN 'idempotency_settings' THEN 'SELECT, INSERT, UPDATE, DELETE' ELSE 'SELECT' END,
        oid::regclass)
      FROM pg_class
      WHERE oid = ANY ($2) AND NOT relispartition AND pg_has_role(relowner, 'USAGE')$query$, home)
    USING home, tables
  LOOP
    BEGIN
      EXECUTE format('GRANT %s TO pg_database_owner', missing);
    EXCEPTION WHEN insufficient_privilege THEN
      NULL; -- the extension's objects belong to a superuser, and the caller owns only the tables
    END;
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_first_grants(regnamespace, regclass[]) IS
'Internal: the privileges of a new installation.';

CREATE FUNCTION @extschema@.idempotency_install_access(home regnamespace)
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys regclass := home || '.idempotency_keys';
  settings regclass := to_regclass(home || '.idempotency_settings');
  -- The tables are new, were restored without their privileges, or are about to get a new owner.
  -- At any other time, an operator may have revoked the first grants on purpose.
  needs_first_grants boolean := (
    SELECT pg_has_role(relowner, 'USAGE') AND (
      rolsuper OR NOT EXISTS (SELECT FROM aclexplode(relacl) WHERE grantee <> relowner))
    FROM pg_class AS c
    JOIN pg_roles AS owner ON owner.oid = relowner
    WHERE c.oid = keys);
  tables regclass[];
  held record;
BEGIN
  EXECUTE format($query$
    SELECT ARRAY(
      SELECT oid
      FROM pg_class
      WHERE relkind IN ('r', 'p')
      AND (oid IN ($1, $2, %s.idempotency_own_principals())
        OR oid IN (SELECT relid FROM pg_partition_tree($1)))
      ORDER BY oid <> $1, oid)$query$, home)
  INTO tables
  USING keys, settings;

  -- Whoever may add a trigger can get code run as the table's owner, and as a superuser who erases
  -- a key. GRANT ALL includes that privilege, and no user of ours needs it.
  FOR held IN
    SELECT DISTINCT oid::regclass AS relation,
      coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC') AS role
    FROM pg_class, aclexplode(relacl)
    WHERE oid = ANY (tables) AND privilege_type = 'TRIGGER' AND grantee <> relowner
    AND pg_has_role(relowner, 'USAGE')
  LOOP
    EXECUTE format('REVOKE TRIGGER ON %s FROM %s CASCADE', held.relation, held.role);
    RETURN NEXT format('revoked TRIGGER on %s from %s', held.relation, held.role);
  END LOOP;

  RETURN QUERY EXECUTE format('SELECT %s.idempotency_install_members($1, $2)', home)
  USING home, tables;
  IF needs_first_grants THEN
    EXECUTE format('SELECT %s.idempotency_install_first_grants($1, $2)', home) USING home, tables;
  END IF;
  RETURN QUERY EXECUTE format('SELECT %s.idempotency_install_owner($1, $2)', home)
  USING home, tables;
  EXECUTE format('SELECT %s.idempotency_install_owners_needs($1)', home) USING home;
  IF (SELECT relkind = 'p' FROM pg_class WHERE oid = keys) THEN
    EXECUTE format('SELECT %s.idempotency_install_partition_access($1)', home) USING keys;
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_access(regnamespace) IS
'Internal: gives our tables a safe owner, and leaves access only to named roles.';
