-- The privileges of a partitioned table of keys. Only the extension has partitions.

-- Requests go through the table, but pg_dump reads the partitions. So a partition can be read by
-- the roles that can read the whole table, and gives no role anything that the table does not.
CREATE FUNCTION @extschema@.idempotency_install_partition_access(keys regclass)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  statement text;
BEGIN
  FOR statement IN
    WITH partition AS (
      SELECT oid::regclass AS name, relowner, relacl
      FROM pg_inherits
      JOIN pg_class ON oid = inhrelid
      WHERE inhparent = keys AND pg_has_role(relowner, 'USAGE')
    ), held AS (
      SELECT name, grantee, privilege_type
      FROM partition, aclexplode(relacl)
      WHERE grantee <> relowner
    ), unfiltered AS (
      -- A policy of the table does not apply to a query on one of its partitions.
      SELECT role
      FROM (SELECT oid, rolbypassrls FROM pg_roles UNION ALL SELECT 0, false) AS r (role, bypasses)
      WHERE bypasses OR NOT (SELECT relrowsecurity FROM pg_class WHERE oid = keys)
    ), wanted AS (
      SELECT name, grantee
      FROM partition, pg_class AS c, aclexplode(c.relacl)
      WHERE c.oid = keys AND privilege_type = 'SELECT' AND grantee <> partition.relowner
      AND grantee IN (TABLE unfiltered)
    )
    SELECT format('REVOKE %s ON %s FROM %s CASCADE',
      privilege_type, name, coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'))
    FROM held
    WHERE NOT has_table_privilege(grantee, keys, privilege_type)
    OR grantee NOT IN (TABLE unfiltered)
    UNION ALL
    SELECT format('GRANT SELECT ON %s TO %s',
      name, coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'))
    FROM wanted
    WHERE (name, grantee, 'SELECT') NOT IN (TABLE held)
  LOOP
    EXECUTE statement;
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_partition_access(regclass) IS
'Internal: lets the privileges of the partitions follow those of their table.';

CREATE FUNCTION @extschema@.idempotency_install_copy_access(old regclass, new regclass)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  source pg_class := (SELECT c FROM pg_class AS c WHERE oid = old);
  statement text;
BEGIN
  EXECUTE format('SELECT %s.idempotency_install_revoke($1)', source.relnamespace::regnamespace)
  USING new;
  FOR statement IN
    SELECT format('GRANT %s%s ON %s TO %s%s', privilege_type, columns, new,
      coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'),
      CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
    FROM (
      SELECT '', source.relacl
      UNION ALL
      SELECT format(' (%I)', attname), attacl
      FROM pg_attribute
      WHERE attrelid = old AND NOT attisdropped) AS object (columns, acl), aclexplode(acl)
    WHERE grantee <> source.relowner
    UNION ALL
    -- A subquery in a policy calls the table by its name, and the old table was just renamed.
    SELECT format('CREATE POLICY %I ON %s AS %s FOR %s TO %s', policyname, new, permissive, cmd,
        (SELECT string_agg(quote_ident(role), ', ') FROM unnest(roles) AS role))
      || replace(concat(' USING (' || qual || ')', ' WITH CHECK (' || with_check || ')'),
        source.relname || '.', 'idempotency_keys.')
    FROM pg_policies
    WHERE (quote_ident(schemaname), tablename)
      = (source.relnamespace::regnamespace::text, source.relname)
    UNION ALL
    SELECT format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY', new) WHERE source.relrowsecurity
    UNION ALL
    SELECT format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', new) WHERE source.relforcerowsecurity
  LOOP
    EXECUTE statement;
  END LOOP;
  EXECUTE format('ALTER TABLE %s OWNER TO %s', new, source.relowner::regrole);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_copy_access(regclass, regclass) IS
'Internal: gives a new table of keys the owner, the privileges and the policies of the old one.';
