-- The warnings at the end of an installation.

CREATE FUNCTION @extschema@.idempotency_install_warnings(home regnamespace)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys regclass := to_regclass(home || '.idempotency_keys');
  principals regclass := to_regclass(home || '.principals');
  own_principals regclass;
  stranger record;
BEGIN
  -- Citus commits in two phases only if it manages each table that the transaction has written. So
  -- the table of keys must be distributed, or a key and its write might not commit together. The
  -- two IFs are nested, because a query on pg_dist_partition cannot be planned without Citus.
  IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
    IF NOT EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = keys AND partmethod = 'h')
    THEN
      RAISE WARNING 'Citus needs the extension pg_idempotency and its migration for Citus'
        USING DETAIL = format('%s is not distributed. If a handler writes to a distributed table, '
          'a retry can write a second time.', keys),
        HINT = 'Run: '
          || CASE WHEN EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_idempotency') THEN ''
            ELSE 'migrations/migrate extension CONNINFO, as a superuser (if another role owns the '
              'tables, read docs/upgrading.md#security-notice first). Then: ' END
          || 'migrations/migrate up CONNINFO migrations/citus. The folder migrations is in the '
          'sources of pg_idempotency, and in /usr/share/idempotency with idempotency-tools.';
    END IF;
  END IF;

  -- Some of our functions run as the table's owner, and find the table by its schema's name. We
  -- only warn, because the application may depend on who owns what. The hint's GRANT gives back all
  -- privileges that the schema's owner had.
  FOR stranger IN
    SELECT holder::regrole AS name, nspowner::regrole AS grantee, relowner::regrole AS superuser
    FROM pg_class AS c
    JOIN pg_roles AS r ON r.oid = relowner AND rolsuper
    JOIN pg_namespace AS n ON n.oid = relnamespace
    JOIN pg_database ON datname = current_database()
    CROSS JOIN coalesce(nullif(nspowner, 'pg_database_owner'::regrole), datdba) AS holder
    WHERE c.oid = keys AND NOT pg_has_role(holder, relowner, 'MEMBER')
  LOOP
    RAISE WARNING 'the role % could get its own code run by a superuser', stranger.name
      USING DETAIL = format('It owns the schema %s, and a superuser owns our tables in it. '
        'See docs/upgrading.md#security-notice.', home),
      HINT = format('As a superuser, run: ALTER SCHEMA %1$s OWNER TO %2$s; '
        'GRANT ALL ON SCHEMA %1$s TO %3$s WITH GRANT OPTION;',
        home, stranger.superuser, stranger.grantee);
  END LOOP;

  EXECUTE format('SELECT %s.idempotency_own_principals()', home) INTO own_principals;

  -- Warn if the table principals looks like ours, but has neither the COMMENT ON nor the constraint
  -- made_by_pg_idempotency that would prove it. Both are missing if a table that did not have the
  -- constraint yet was restored from a dump without comments.
  IF own_principals IS NULL
    AND NOT has_table_privilege(to_regrole('idempotency_app'), principals, 'INSERT')
    AND EXISTS (SELECT FROM pg_constraint WHERE conrelid = keys AND confrelid = principals)
    AND NOT EXISTS (
      SELECT FROM pg_attribute
      WHERE attrelid = principals AND attnum > 1 AND NOT attisdropped)
  THEN
    RAISE WARNING 'new users get a 401 until they have a row in %', principals
      USING DETAIL = 'Nothing says that pg_idempotency has created this table.',
      HINT = format('If it has, run: ALTER TABLE %s ADD CONSTRAINT made_by_pg_idempotency '
        'CHECK (true) NOT VALID;', principals);
  END IF;

  -- Default privileges can open our tables to other roles. We only warn, because services may
  -- depend on such privileges.
  FOR stranger IN
    SELECT coalesce(nullif(held.grantee, 0)::regrole::text, 'PUBLIC') AS name,
      string_agg(DISTINCT c.oid::regclass::text, ', ') AS tables
    FROM pg_class AS c
    CROSS JOIN aclexplode(c.relacl) AS held
    JOIN pg_default_acl AS d ON d.defaclobjtype = 'r' AND d.defaclnamespace IN (0, home)
    JOIN aclexplode(d.defaclacl) AS given USING (grantee, privilege_type)
    WHERE c.relnamespace = home
    AND (coalesce(pg_partition_root(c.oid), c.oid) = keys
      OR c.relname = 'idempotency_settings' AND privilege_type <> 'SELECT'
      OR c.oid = own_principals)
    AND NOT c.relrowsecurity
    AND held.grantee <> c.relowner
    AND NOT EXISTS (
      SELECT FROM pg_roles
      WHERE rolname IN ('idempotency_app', 'idempotency_worker')
      AND pg_has_role(nullif(held.grantee, 0), oid, 'MEMBER'))
    GROUP BY held.grantee
  LOOP
    RAISE WARNING 'default privileges give % access to %', stranger.name, stranger.tables
      USING DETAIL = 'These tables hold the stored responses, and decide whether a retry runs.',
      HINT = format('If it is the role of your service, grant it idempotency_app. '
        'If it makes backups, first see docs/production.md#backups. '
        'Otherwise run: REVOKE ALL ON %s FROM %s;', stranger.tables, stranger.name);
  END LOOP;

  -- Also warn if default privileges let other roles execute the cleanup. That privilege is enough
  -- to delete keys, because the cleanup runs with the privileges of the table's owner.
  FOR stranger IN
    SELECT grantee::regrole AS name,
      string_agg(DISTINCT p.oid::regprocedure::text, ', ') AS routines
    FROM pg_proc AS p
    CROSS JOIN aclexplode(p.proacl) AS held
    JOIN pg_default_acl AS d ON d.defaclobjtype = 'f' AND d.defaclnamespace IN (0, home)
    JOIN aclexplode(d.defaclacl) AS given USING (grantee)
    WHERE p.pronamespace = home
    AND p.proname IN ('idempotency_cleanup', 'idempotency_delete_expired')
    AND grantee NOT IN (0, p.proowner)
    AND pg_has_role(nullif(grantee, 0), to_regrole('idempotency_worker'), 'MEMBER') IS NOT TRUE
    GROUP BY grantee
  LOOP
    RAISE WARNING 'default privileges let % call %', stranger.name, stranger.routines
      USING DETAIL = 'The cleanup deletes expired keys with the privileges of the table''s owner.',
      HINT = format('If that role runs the cleanup, grant it idempotency_worker. '
        'Otherwise run: REVOKE ALL ON ROUTINE %s FROM %s;', stranger.routines, stranger.name);
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_warnings(regnamespace) IS
'Internal: warns if Citus needs its migration, if another role owns the schema of a superuser''s '
'tables, if new users cannot be added, or if default privileges have opened the tables or the '
'cleanup to other roles.';
