-- Step 3 of setup: fails unless pg_cron is loaded, and then says what loads it on this server.
DO $$
DECLARE
  major integer := current_setting('server_version_num')::integer / 10000;
  -- A cluster of Debian is called like 17/main, in the path of its file or in cluster_name.
  cluster text := coalesce(
    (SELECT substring(setting FROM '^/etc/postgresql/[0-9]+/([\w.-]+)/postgresql[.]conf$')
      FROM pg_settings WHERE name = 'config_file'),
    substring(current_setting('cluster_name') FROM '^' || major || '/([\w.-]+)$'));
  is_installed boolean := EXISTS (SELECT FROM pg_available_extensions WHERE name = 'pg_cron');
  configured pg_file_settings;
  libraries text[];
  alter_system text;
  configure text;
BEGIN
  -- Few roles may read cron.database_name, but every role may ask whether pg_cron has defined it.
  IF 'NO_SHOW_ALL' <> ALL (pg_settings_get_flags('cron.database_name')) THEN
    RETURN;
  ELSIF NOT current_setting('is_superuser')::boolean THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'pg_cron is not loaded',
      HINT = 'Let an administrator add it to shared_preload_libraries, and restart the server. '
        'On a managed server, that is one of the provider''s settings.';
  ELSIF (SELECT source FROM pg_settings WHERE name = 'shared_preload_libraries') = 'command line'
  THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'pg_cron is not loaded',
      HINT = 'Add it to shared_preload_libraries on the command line that starts the server.';
  END IF;

  -- The files say what the next start will load, which may be more than the last one has.
  SELECT * INTO configured
  FROM pg_file_settings
  WHERE lower(name) = 'shared_preload_libraries'
  ORDER BY seqno DESC
  LIMIT 1;
  libraries := ARRAY(
    SELECT coalesce(replace(library[1], '""', '"'), rtrim(library[2]))
    FROM regexp_matches(configured.setting, '"((?:[^"]|"")*)"|([^",\s][^,]*)', 'g') AS library);
  IF NOT libraries && '{pg_cron, $libdir/pg_cron}' THEN
    SELECT 'ALTER SYSTEM SET shared_preload_libraries = '
      || string_agg(quote_literal(library), ', ')
    INTO alter_system
    FROM unnest(libraries || '{pg_cron}') AS library;
    -- ALTER SYSTEM hides later edits of postgresql.conf, so we use it only if that file has no say.
    configure := CASE WHEN configured.sourcefile <> current_setting('config_file')
      THEN format('sudo -u postgres psql -p %s -c "%s"', current_setting('port'),
        regexp_replace(alter_system, '["$`\\]', '\\\&', 'g'))
      ELSE format('sudo pg_conftool %s %s set shared_preload_libraries ''%s''', major, cluster,
        replace(concat_ws(', ', nullif(btrim(configured.setting), ''), 'pg_cron'), '''', '''\'''''))
    END;
  END IF;

  RAISE object_not_in_prerequisite_state USING MESSAGE = 'pg_cron is not loaded',
    DETAIL = 'Loading it needs a restart of the server, which ends all sessions.',
    HINT = CASE WHEN cluster IS NOT NULL
      THEN E'Run this on the server:\n  ' || concat_ws(E' &&\n  ',
        CASE WHEN NOT is_installed
          THEN format('sudo apt-get install -y postgresql-%s-cron', major) END,
        configure,
        format('sudo pg_ctlcluster %s %s restart', major, cluster))
      ELSE concat(
        CASE WHEN NOT is_installed
          THEN format('Install pg_cron for PostgreSQL %s first. ', major) END,
        coalesce(E'Run this statement, and restart the server:\n  ' || alter_system || ';',
          'Restart the server.'))
    END;
END
$$;
