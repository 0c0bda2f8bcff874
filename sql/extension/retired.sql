-- Drops the routines that a release had, and that this version lacks. It looks among the members of
-- the extension, because an application may have a function with such a name.
DO $$
DECLARE
  retired name[] := '{
    idempotency_end_lost_attempt, idempotency_install_grants, idempotency_install_roles}';
  routine regprocedure;
BEGIN
  FOR routine IN
    SELECT p.oid
    FROM pg_extension AS e
    JOIN pg_depend ON (refclassid, refobjid, deptype) = (e.tableoid, e.oid, 'e')
    JOIN pg_proc AS p ON (p.tableoid, p.oid) = (classid, objid)
    WHERE extname = 'pg_idempotency' AND proname = ANY (retired)
  LOOP
    EXECUTE format('DROP ROUTINE %s', routine);
  END LOOP;
END
$$;
