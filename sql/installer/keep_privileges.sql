-- Restores the privileges after the functions were replaced, so that each role can use what it
-- could use before, and no more.
DO $$
DECLARE
  pair record;
  item record;
BEGIN
  IF NOT current_setting('idempotency_migrate.replace')::boolean
    OR current_setting('idempotency_migrate.renew')::boolean
  THEN
    RETURN;
  END IF;

  -- Old and new objects are paired by name, because arguments differ between versions and
  -- installations.
  FOR pair IN EXECUTE format($query$
    WITH before AS (
      SELECT * FROM json_to_recordset($2)
        AS before (oid oid, name name, signature text, owner oid, acl aclitem[], is_ours boolean)
    )
    SELECT DISTINCT ON (new.oid) new.owner, new.acl, old.acl AS old_acl,
      CASE new.kind WHEN 'VIEW' THEN 'TABLE ' ELSE 'ROUTINE ' END || new.object AS object,
      CASE new.kind WHEN 'VIEW' THEN 'SELECT' ELSE 'EXECUTE' END AS privilege,
      (SELECT oid FROM pg_roles WHERE oid = old.owner AND rolsuper) AS old_superuser
    FROM (%s) AS new
    JOIN before AS old ON old.name = new.name AND old.is_ours AND old.acl IS NOT NULL
    WHERE new.acl IS NOT NULL AND new.oid NOT IN (SELECT oid FROM before)
    ORDER BY new.oid, old.signature = new.signature DESC
    $query$, current_setting('idempotency_migrate.catalog'))
    USING current_setting('idempotency_migrate.home'),
      current_setting('idempotency_migrate.before')::json
  LOOP
    FOR item IN
      SELECT grantee FROM aclexplode(pair.acl)
      WHERE grantee <> pair.owner
      EXCEPT
      SELECT grantee FROM aclexplode(pair.old_acl)
    LOOP
      EXECUTE format('REVOKE ALL ON %s FROM %s',
        pair.object, coalesce(nullif(item.grantee, 0)::regrole::text, 'PUBLIC'));
    END LOOP;

    FOR item IN
      SELECT grantee, is_grantable FROM aclexplode(pair.old_acl)
      WHERE privilege_type = pair.privilege AND grantee IS DISTINCT FROM pair.old_superuser
    LOOP
      EXECUTE format('GRANT %s ON %s TO %s %s',
        pair.privilege, pair.object, coalesce(nullif(item.grantee, 0)::regrole::text, 'PUBLIC'),
        CASE WHEN item.is_grantable THEN 'WITH GRANT OPTION' END);
    END LOOP;
  END LOOP;
END
$$;
