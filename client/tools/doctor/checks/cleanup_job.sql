-- Finds out where pg_cron is. The row is a finding, unless its status is 'look in'. Then it has the
-- database that holds the jobs, the commands that schedule the cleanup there, that database quoted,
-- and $3 to $8 of cleanup_job_runs.sql.
--
-- psql itself writes the password file, so the commands reach the right server, and no name passes
-- through a shell. The new line goes first in that file, because libpq takes the first match.
WITH {key_table}, {schema_holder}, {code_owner}, cron AS (
  SELECT EXISTS (
      SELECT FROM pg_available_extensions
      WHERE name = 'pg_cron' AND installed_version IS NOT NULL) AS is_here,
    coalesce(  -- not every role may read the setting, but all see where the launcher is connected
      (SELECT setting FROM pg_settings WHERE name = 'cron.database_name'),
      (SELECT min(datname::text) FROM pg_stat_activity WHERE application_name = 'pg_cron scheduler'
       AND usesysid IN (SELECT oid FROM pg_roles WHERE rolsuper))) AS database_name,
    pg_has_role('pg_read_all_settings', 'USAGE') AS may_look,
    EXISTS (
      SELECT FROM pg_settings
      WHERE name = 'cron.use_background_workers' AND setting = 'on') AS has_workers
), worker AS (
  SELECT r.oid
  FROM installed AS n, code, pg_roles AS r
  WHERE code.name = 'idempotency_cleanup' AND r.rolcanlogin
  AND has_function_privilege(r.oid, code.oid, 'EXECUTE')
  AND has_schema_privilege(r.oid, n.oid, 'USAGE')
), cleaner AS (
  -- the role of docs/install.md, with a number if its name is taken for another purpose
  SELECT name, number, purpose, r.oid IS NULL AS is_new
  FROM generate_series(1, 100) AS number
  CROSS JOIN CAST(
    concat(left(regexp_replace(current_database(), '^pg_', ''), 50), '_cleaner',
      nullif(number, 1)) AS name)
      AS name
  CROSS JOIN format('Deletes the expired idempotency keys of the database %s.', current_database())
    AS purpose
  LEFT JOIN pg_roles AS r ON r.rolname = name
  WHERE r.oid IS NULL
  OR (r.oid IN (TABLE worker) OR shobj_description(r.oid, 'pg_authid') = purpose)
    AND NOT EXISTS (
      SELECT FROM pg_roles AS s
      WHERE s.rolsuper AND pg_has_role(r.oid, s.oid, 'MEMBER'))
  ORDER BY number LIMIT 1
), password AS (
  SELECT concat_ws(E'\n',
    '-- Run psql on the database server, because pg_cron reads the password file there. '
    'Copy the new line to each standby.',
    E'SELECT pg_catalog.gen_random_uuid() AS password \\gset',
    format('ALTER ROLE %I PASSWORD :''password'';', name),
    format('SELECT ''*:*'', %L, %L, :''password''',
      regexp_replace(current_database(), $$[:\\]$$, $$\\\&$$, 'g'),
      regexp_replace(name, $$[:\\]$$, $$\\\&$$, 'g')),
    $$\g (format=unaligned fieldsep=':' tuples_only=on expanded=off) | sudo -u postgres sh -c $$
      || $$'umask 077; cd && touch .pgpass && cat - .pgpass >.pgpass.new && mv .pgpass.new .pgpass'$$)
      AS new_password
  FROM cleaner
), schedule AS (
  SELECT concat_ws(E'\n',
    '-- This needs a superuser. For other ways, see docs/operating.md#cleanup.',
    CASE WHEN is_new THEN format('CREATE ROLE %I LOGIN;', c.name) END,
    CASE WHEN is_new THEN format('COMMENT ON ROLE %I IS %L;', c.name, purpose) END,
    CASE WHEN is_new AND NOT has_workers THEN new_password END,
    format('GRANT CONNECT ON DATABASE %I TO %I;', current_database(), c.name),
    -- PostgreSQL then refuses to drop the role, whose job would stop all of pg_cron.
    format('GRANT SELECT ON cron.job TO %I;', c.name),
    format('SELECT cron.schedule_in_database(%L, ''*/5 * * * *'', %L, %L, %L);',
      'idempotency_cleanup ' || current_database(),
      format('CALL %I.idempotency_cleanup(NULL::integer)', t.schema), current_database(), c.name))
      AS statement
  FROM key_table AS t, cron, cleaner AS c, password
), access AS (
  -- A superuser must not call another role's functions, so that role needs a connection of its own.
  SELECT CASE WHEN EXISTS (TABLE code_owner)
      THEN format('$ psql "$CONNINFO" -c "%s"', regexp_replace(call, $_$[\\"$`]$_$, $$\\\&$$, 'g'))
    WHEN database_name <> current_database() AND NOT is_here
      THEN format(E'\\connect %I\n%s', current_database(), call)
    ELSE call END AS grant_worker
  FROM key_table AS t, cron, cleaner AS c,
    format('SELECT %I.idempotency_grant(%L::regrole, ''worker''::text);', t.schema,
      quote_ident(c.name)) AS call
), setup AS (
  -- no row if that command would refuse. sudo drops PGHOST and PGPORT, so we name the server.
  SELECT format(
    E'-- Run this on the database server. It also completes a pending update of pg_idempotency.\n'
    '$ sudo -u postgres pg_idempotency setup %L', conninfo) AS command
  FROM key_table AS t, cleaner AS c, pg_settings AS sockets,
    format('host=%s port=%s dbname=%s', split_part(setting, ',', 1), current_setting('port'),
      current_database()) AS conninfo
  -- needs no quotes
  WHERE sockets.name = 'unix_socket_directories'
  AND conninfo ~ '^host=/[[:alnum:]_./-]+ port=[0-9]+ dbname=[[:alnum:]_.-]+$'
  AND c.number = 1 AND NOT EXISTS (TABLE code_owner)
)
SELECT CASE WHEN is_here OR database_name <> current_database() THEN 'look in'
  WHEN may_look OR database_name IS NOT NULL THEN 'warning'
  ELSE 'unknown' END,
  CASE WHEN is_here THEN current_database()::text
    WHEN database_name <> current_database() THEN database_name
    WHEN database_name IS NOT NULL
      THEN 'pg_cron is loaded, but not created in this database: '
        'expired keys remain unless you run the cleanup another way'
    WHEN NOT may_look
      THEN 'cannot tell where pg_cron keeps its jobs: this role may not read cron.database_name'
    ELSE 'pg_cron is not loaded: expired keys remain unless you run the cleanup another way' END,
  CASE WHEN is_here OR database_name <> current_database() THEN statement
    WHEN database_name IS NOT NULL THEN
      E'-- After this, a login that dumps this database needs BYPASSRLS, '
      'so first see docs/operating.md#backups.\nCREATE EXTENSION pg_cron;\n'
      || statement || E'\n' || grant_worker
    WHEN NOT may_look THEN format('GRANT pg_monitor TO %I;', CURRENT_USER)
    ELSE E'-- pg_idempotency setup prints the commands that load pg_cron, which need a restart: '
      'see docs/operating.md#cleanup.\n'
      '-- Or call the cleanup from a crontab, and pass --skip cleanup_job.' END,
  quote_ident(database_name), cleaner.name, new_password,
  coalesce((SELECT name FROM code_owner), (SELECT name FROM schema_holder))::text,
  (SELECT command FROM setup), grant_worker, ARRAY(TABLE worker)::text
FROM cron, schedule, cleaner, password, access
