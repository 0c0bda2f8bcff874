-- A statement on a table can run code of that table's owner, which must not get the caller's
-- privileges. This sets idempotency_migrate.as_owner to a format for a statement on the keys, which
-- runs it safely and counts the rows that it returns. The setting is empty if there is no safe way.
SELECT set_config('idempotency_migrate.as_owner', CASE
  -- Only a superuser can have created a function in C.
  WHEN EXISTS (
    SELECT FROM pg_proc, pg_language AS l, pg_class AS c
    WHERE pg_proc.oid = to_regprocedure(home || '.idempotency_run_as_owner(regclass, text)')
    AND l.oid = prolang AND lanname = 'c' AND c.oid = keys AND pg_has_role(relowner, 'USAGE'))
  THEN format('SELECT %s.idempotency_run_as_owner(%s::regclass, %%L::text)',
    replace(home, '%', '%%'), keys::oid)
  -- An owner who is a member of the caller's role has nothing to gain.
  WHEN NOT row_security_active(keys) AND NOT EXISTS (
    SELECT FROM pg_class
    WHERE NOT pg_has_role(relowner, CURRENT_USER, 'MEMBER') AND (oid = keys
      OR oid IN (SELECT relid FROM pg_partition_tree(keys))
      OR oid IN (SELECT confrelid FROM pg_constraint WHERE conrelid = keys)))
  THEN 'WITH returned AS (%s) SELECT count(*) FROM returned'
  ELSE ''
END, true)
FROM current_setting('idempotency_migrate.home') AS home,
  to_regclass(home || '.idempotency_keys') AS keys \gset
