-- Corrects what PostgreSQL has recorded as the initial privileges of our routines. Up to 2.0, they
-- included the installer's default privileges. pg_dump revokes each initial privilege that is gone,
-- so once such a role has been dropped, the dump names its number and fails to restore.
--
-- No command changes this record alone: a REVOKE would record the operator's own grants too. Since
-- version 17, PostgreSQL tracks these roles, and DROP OWNED corrects the record.
UPDATE pg_init_privs AS initial
SET initprivs = ARRAY(
  SELECT item
  FROM unnest(initprivs) AS item
  WHERE EXISTS (
    SELECT FROM aclexplode(ARRAY[item])
    WHERE grantee IN (0, grantor, 'pg_database_owner'::regrole, 'pg_monitor'::regrole)))
FROM pg_extension AS e
JOIN pg_depend ON (refclassid, refobjid, deptype) = (e.tableoid, e.oid, 'e')
WHERE extname = 'pg_idempotency' AND (classid, objid) = (initial.classoid, initial.objoid)
AND classid = 'pg_proc'::regclass AND current_setting('server_version_num')::integer < 170000;
