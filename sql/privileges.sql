-- The privileges of the routines and the view that this script has created, in both installations.
-- It leaves alone the objects whose oids are in the setting idempotency_migrate.keep_privileges.
--
-- Default privileges may grant EXECUTE to other roles, or withhold it from PUBLIC. We undo both,
-- also on a public routine: PostgreSQL would record such a grant as the extension's own, and before
-- version 17, a dump then fails to restore once that role has been dropped.
DO $$
DECLARE
  old oid[] := current_setting('idempotency_migrate.keep_privileges');
  new record;
  role text;
BEGIN
  FOR new IN
    SELECT 'ROUTINE ' || oid::regprocedure AS object, proowner AS owner,
      coalesce(proacl, acldefault('f', proowner)) AS acl,
      ARRAY(SELECT purpose FROM @extschema@.idempotency_install_purposes() WHERE name = proname)
        AS purposes
    FROM pg_proc
    WHERE pronamespace = '@extschema@'::regnamespace AND starts_with(proname, 'idempotency_')
    AND oid <> ALL (old)
    UNION ALL
    SELECT 'TABLE ' || oid::regclass, relowner, relacl, '{worker}'
    FROM pg_class
    WHERE oid = '@extschema@.idempotency_waiting'::regclass AND oid <> ALL (old)
  LOOP
    FOR role IN
      SELECT DISTINCT coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC')
      FROM aclexplode(new.acl)
      WHERE grantee <> new.owner AND (grantee <> 0 OR new.purposes <> '{}')
    LOOP
      EXECUTE format('REVOKE ALL ON %s FROM %s', new.object, role);
    END LOOP;
    IF new.purposes = '{}' THEN
      EXECUTE format('GRANT EXECUTE ON %s TO PUBLIC', new.object);
      CONTINUE;
    END IF;
    EXECUTE format('GRANT %s ON %s TO pg_database_owner%s',
      CASE WHEN starts_with(new.object, 'TABLE') THEN 'SELECT' ELSE 'EXECUTE' END, new.object,
      CASE WHEN 'monitor' = ANY (new.purposes) THEN ', pg_monitor' END);
  END LOOP;
END
$$;
