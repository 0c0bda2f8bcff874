-- Checks that our tables have a safe owner, and that no other role can act as that owner. Their
-- triggers and foreign keys, and the cleanup, run with the owner's privileges.
-- $1: the path of the script migrate
WITH {key_table}, {code_owner}, our_table AS (  -- sql/install has the same rule for principals
  SELECT c.oid, c.relacl, c.relowner
  FROM installed AS n JOIN pg_class AS c ON c.relnamespace = n.oid
  WHERE c.relname IN ('idempotency_keys', 'idempotency_settings')
  OR pg_partition_root(c.oid) IN (SELECT oid FROM key_table) AND c.relkind IN ('r', 'p')
  OR c.relname = 'principals'
  AND (obj_description(c.oid, 'pg_class') LIKE 'Who sends requests; idempotency keys %'
    OR c.oid IN (SELECT conrelid FROM pg_constraint WHERE conname = 'made_by_pg_idempotency'))
), owned AS (
  SELECT 'TABLE' AS kind, oid::regclass::text AS label, relowner AS owner
  FROM our_table
  UNION ALL
  -- The SQL-only installation lists its routines in the source of idempotency_objects.
  SELECT 'ROUTINE', p.oid::regprocedure::text, p.proowner
  FROM installed AS n JOIN pg_proc AS p ON p.pronamespace = n.oid
  WHERE n.portable AND p.prosecdef
  AND replace(p.oid::regprocedure::text, quote_ident(n.nspname) || '.', '') IN (
    SELECT string_to_table(split_part(prosrc, '''', 2), E'\n')
    FROM pg_proc
    WHERE proname = 'idempotency_objects' AND pronamespace = n.oid)
), our_role AS (
  SELECT r.*
  FROM pg_roles AS r
  WHERE rolname = 'idempotency_owner' AND oid IN (SELECT owner FROM owned)
), excess (fact, statement) AS (
  SELECT 'the right ' || name, format('ALTER ROLE idempotency_owner NO%s;', name)
  FROM our_role, LATERAL (VALUES
    ('SUPERUSER', rolsuper), ('CREATEROLE', rolcreaterole), ('CREATEDB', rolcreatedb),
    ('REPLICATION', rolreplication), ('BYPASSRLS', rolbypassrls),
    -- The nodes of Citus connect to each other as the owner.
    ('LOGIN', rolcanlogin AND NOT EXISTS (SELECT FROM pg_settings WHERE name = 'citus.version')))
    AS given (name, has)
  WHERE has
  UNION ALL
  SELECT CASE r.oid WHEN roleid THEN 'the member ' || member::regrole
      ELSE 'the group ' || roleid::regrole END,
    format('REVOKE %s FROM %s%s;', roleid::regrole, member::regrole,
      CASE WHEN current_setting('server_version_num')::integer >= 160000
        THEN format(' GRANTED BY %s CASCADE', grantor::regrole) END)
  FROM our_role AS r JOIN pg_auth_members ON r.oid IN (roleid, member)
), trigger_author AS (
  -- roles that may add a trigger, or that own a function of one
  SELECT t.oid, grantee AS role, NULL::name AS tgname
  FROM our_table AS t, aclexplode(t.relacl)
  WHERE privilege_type = 'TRIGGER'
  UNION
  SELECT tgrelid, p.proowner, tgname
  FROM installed AS n, pg_trigger AS g
  JOIN pg_depend AS d ON (d.classid, d.objid) = (g.tableoid, g.oid)
  JOIN pg_proc AS p ON (p.tableoid, p.oid) = (d.refclassid, d.refobjid)
  WHERE tgenabled <> 'D'
  AND (n.portable, p.pronamespace, p.proname) <> (true, n.oid, 'idempotency_check_completed')
), lesser_author AS (  -- those that cannot become the table's owner anyway
  SELECT coalesce(nullif(a.role, 0)::regrole::text, 'PUBLIC') AS name, a.tgname,
    t.oid::regclass::text AS label, t.relowner::regrole AS owner
  FROM trigger_author AS a
  JOIN our_table AS t USING (oid)
  JOIN pg_database ON datname = current_database()
  WHERE NOT EXISTS (
    SELECT FROM pg_roles AS r WHERE (r.rolsuper OR r.oid = t.relowner)
    AND pg_has_role(
      CASE a.role WHEN 'pg_database_owner'::regrole THEN datdba ELSE nullif(a.role, 0) END,
      r.oid, 'MEMBER'))
)
SELECT 'ok', format('our tables belong to %s', relowner::regrole), ''
FROM key_table
UNION ALL
SELECT 'critical',
  format('a superuser owns %s%s, so another role could get its code run as that superuser',
    min(label), CASE WHEN count(*) > 1 THEN format(' and %s more objects', count(*) - 1) END),
  -- A superuser must not update another role's SQL-only installation.
  CASE WHEN heir.name IS NULL THEN {migrate_up}
    ELSE string_agg(format('ALTER %s %s OWNER TO %s;', kind, label, heir.name), E'\n'
      ORDER BY label) END
FROM owned JOIN pg_roles AS r ON r.oid = owner LEFT JOIN code_owner AS heir ON true
WHERE rolsuper AND rolname <> 'idempotency_owner'
GROUP BY heir.name
UNION ALL
SELECT 'critical',
  'idempotency_owner owns our tables in every database, and has '
    || string_agg(fact, ', ' ORDER BY fact),
  E'-- A role that uses the keys needs its own grant: see docs/operating.md#access.\n'
    || string_agg(statement, E'\n' ORDER BY fact)
FROM excess
HAVING count(*) > 0
UNION ALL
SELECT 'critical',
  format('%s owns our tables, but may not use the schema %I, so the cleanup fails',
    relowner::regrole, nspname),
  format('GRANT USAGE ON SCHEMA %I TO %s;', nspname, relowner::regrole)
FROM installed AS n, key_table
WHERE NOT has_schema_privilege(relowner, n.oid, 'USAGE')
UNION ALL
SELECT 'warning',
  format('%s may create triggers on %s, and so get its own code run as %s', name,
    string_agg(label, ', ' ORDER BY label), owner),
  format('REVOKE TRIGGER ON %s FROM %s CASCADE;', string_agg(label, ', ' ORDER BY label), name)
FROM lesser_author WHERE tgname IS NULL GROUP BY name, owner
UNION ALL
SELECT 'warning',
  format('the trigger %I calls a function of %s, which could get its own code run as %s', tgname,
    name, owner),
  format(
    E'-- This stops what the trigger does. If you need it, review its functions, '
    'and give them to %s instead.\n',
    owner)
    || string_agg(format('ALTER TABLE %s DISABLE TRIGGER %I;', label, tgname), E'\n' ORDER BY label)
FROM lesser_author WHERE tgname IS NOT NULL GROUP BY tgname, name, owner
