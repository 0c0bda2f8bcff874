-- Puts new functions in the place of those that are there, and keeps privileges and settings. Requests wait meanwhile.
-- migrations/migrate runs it with psql in a transaction. It puts the statements of the migration in place of the lines that begin with @.
LOCK TABLE idempotency_keys IN ACCESS EXCLUSIVE MODE;

-- Our objects, and who may use each. The name is the same in every version and edition, even where the arguments differ.
SELECT set_config('idempotency_migrate.objects', $$
  SELECT oid, 'ROUTINE' AS kind, oid::regprocedure::text AS object, 'EXECUTE' AS privilege, proowner AS owner, coalesce(proacl, acldefault('f', proowner)) AS acl,
    CASE proname WHEN 'idempotency_fingerprint' THEN oid::regprocedure::text ELSE proname END AS name
  FROM pg_proc WHERE starts_with(proname, 'idempotency_') AND pg_function_is_visible(oid)
  UNION ALL
  SELECT oid, 'TABLE', oid::regclass::text, 'SELECT', relowner, coalesce(relacl, acldefault('r', relowner)), relname
  FROM pg_class WHERE oid = to_regclass('idempotency_waiting')$$, true) AS objects \gset
SELECT set_config('idempotency_migrate.before', coalesce(json_agg(before), '[]')::text, true) AS ignored,
  EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_idempotency') AS was_extension
FROM (:objects) AS before \gset

@Down
@Up

SELECT EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_idempotency') AS is_extension \gset

-- The cleanup in PL/pgSQL has the privileges of its owner, who has to be that of the table. Somebody else may be running this update.
\if :is_extension
\else
DO $$
DECLARE
  owner regrole := (SELECT relowner FROM pg_class WHERE oid = 'idempotency_keys'::regclass);
  made record;
BEGIN
  FOR made IN EXECUTE format($query$
    SELECT kind, object FROM (%s) AS objects WHERE oid NOT IN (SELECT (json_array_elements($1) ->> 'oid')::oid)
    UNION ALL VALUES ('TYPE', 'idempotency_begin_result'), ('TYPE', 'idempotency_end_result'), ('DOMAIN', 'idempotency_id_from_reader'),
      ('TABLE', 'idempotency_settings')$query$, current_setting('idempotency_migrate.objects'))
    USING current_setting('idempotency_migrate.before')::json
  LOOP
    EXECUTE format('ALTER %s %s OWNER TO %s', made.kind, made.object, owner);
  END LOOP;
EXCEPTION WHEN insufficient_privilege THEN
  RAISE WARNING 'the functions do not belong to the owner of the table idempotency_keys'
    USING DETAIL = SQLERRM || '.', HINT = 'The cleanup needs that. Run migrations/migrate up as a superuser.';
END
$$;
\endif

-- Each role can use what it could use before, and no more. Our two roles keep what the migration grants them, also if PUBLIC loses it.
DO $$
DECLARE
  ours regrole[] := array_remove(ARRAY[to_regrole('idempotency_app'), to_regrole('idempotency_worker')], NULL);
  pair record;
  item record;
BEGIN
  FOR pair IN EXECUTE format($query$
    SELECT new.*, old.acl AS old_acl, (SELECT oid FROM pg_roles WHERE oid = old.owner AND rolsuper) AS old_superuser
    FROM (%s) AS new JOIN json_to_recordset($1) AS old (oid oid, name text, owner oid, acl aclitem[]) ON old.name = new.name AND old.oid <> new.oid
    $query$, current_setting('idempotency_migrate.objects'))
    USING current_setting('idempotency_migrate.before')::json
  LOOP
    FOR item IN
      SELECT grantee FROM aclexplode(pair.acl) WHERE grantee <> pair.owner AND grantee <> ALL (ours::oid[])
      EXCEPT SELECT grantee FROM aclexplode(pair.old_acl)
    LOOP
      EXECUTE format('REVOKE ALL ON %s %s FROM %s', pair.kind, pair.object, CASE item.grantee WHEN 0 THEN 'PUBLIC' ELSE item.grantee::regrole::text END);
      IF item.grantee = 0 AND ours <> '{}' THEN
        EXECUTE format('GRANT %s ON %s %s TO %s', pair.privilege, pair.kind, pair.object, array_to_string(ours, ', '));
      END IF;
    END LOOP;
    FOR item IN
      SELECT grantee, is_grantable FROM aclexplode(pair.old_acl) WHERE privilege_type = pair.privilege AND grantee IS DISTINCT FROM pair.old_superuser
    LOOP
      EXECUTE format('GRANT %s ON %s %s TO %s %s', pair.privilege, pair.kind, pair.object,
        CASE item.grantee WHEN 0 THEN 'PUBLIC' ELSE item.grantee::regrole::text END, CASE WHEN item.is_grantable THEN 'WITH GRANT OPTION' END);
    END LOOP;
  END LOOP;
END
$$;

-- The extension keeps the settings of a database where ALTER DATABASE does. The functions in PL/pgSQL keep them in a table.
\set of_database 'SELECT setting[1] AS name, setting[2] AS value FROM pg_db_role_setting JOIN pg_database AS d ON d.oid = setdatabase, unnest(setconfig) AS item,'
\set of_database :of_database ' regexp_match(item, ''^idempotency[.]([^=]+)=(.*)$'') AS setting WHERE datname = current_database() AND setrole = 0 AND setting IS NOT NULL'
SELECT :'is_extension' AND NOT :'was_extension' AND to_regclass('idempotency_settings') IS NOT NULL AS to_database,
  :'was_extension' AND NOT :'is_extension' AS to_table \gset
\if :to_database
  -- A value from ALTER DATABASE came first, and still does.
  WITH moved AS (DELETE FROM idempotency_settings RETURNING name, value)
  SELECT format('ALTER DATABASE %I SET idempotency.%I = %L', current_database(), name, value)
  FROM moved WHERE name NOT IN (SELECT name FROM (:of_database) AS stored) \gexec
  SELECT 'the settings hold in new connections, so let your services reconnect' FROM (:of_database) AS stored LIMIT 1;
\elif :to_table
  DELETE FROM idempotency_settings;
  INSERT INTO idempotency_settings :of_database;
  SELECT format('ALTER DATABASE %I RESET idempotency.%I', current_database(), name) FROM idempotency_settings \gexec
\endif
