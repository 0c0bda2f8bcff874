-- The role that can replace anything in that schema, unless it can become a superuser anyway.
schema_holder AS (
  SELECT holder::regrole AS name, n.nspname, n.nspowner::regrole
  FROM installed
  JOIN pg_namespace AS n USING (oid)
  JOIN pg_database ON datname = current_database(),
    coalesce(nullif(nspowner, 'pg_database_owner'::regrole), datdba) AS holder
  WHERE NOT EXISTS (
    SELECT FROM pg_roles AS r
    WHERE rolsuper AND pg_has_role(holder, r.oid, 'MEMBER'))
)
