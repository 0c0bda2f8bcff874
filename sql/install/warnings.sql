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
          || CASE WHEN @is_extension@ THEN ''
            ELSE 'migrations/migrate extension CONNINFO, as a superuser. Then: ' END
          || 'migrations/migrate up CONNINFO migrations/citus. The folder migrations is in the '
          'sources of pg_idempotency, and in /usr/share/idempotency with idempotency-tools.';
    END IF;
  END IF;

  EXECUTE format('SELECT %s.idempotency_own_principals()', home) INTO own_principals;

  -- Warn if the table principals looks like ours, but has neither the COMMENT ON nor the constraint
  -- made_by_pg_idempotency that would prove it. Both are missing if a table that did not have the
  -- constraint yet was restored from a dump without comments.
  IF own_principals IS NULL
    AND NOT EXISTS (
      SELECT FROM pg_class, aclexplode(relacl)
      WHERE oid = principals AND privilege_type = 'INSERT' AND grantee <> relowner)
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
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_warnings(regnamespace) IS
'Internal: warns if Citus needs its migration, or if new users cannot be added.';
