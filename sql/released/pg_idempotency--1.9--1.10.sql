-- From version 1.9 to 1.10. The released functions keep their names, arguments, results, owners,
-- grants and C symbols.
--
-- The build adds each CREATE and COMMENT that has changed. Only a DROP, and the privileges of a new
-- function, are written by hand: before and after the changes.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit

CREATE OR REPLACE FUNCTION @extschema@.idempotency_schedule_cleanup()
RETURNS bigint
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- Our schema's name was written into this function at installation. The extension's schema can be
  -- renamed later, so we ask pg_extension first.
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  command text := format('CALL %s.idempotency_cleanup(NULL::integer)', home);
  cron_version text := (SELECT extversion FROM pg_extension WHERE extname = 'pg_cron');
  cron_database text := (SELECT setting FROM pg_settings WHERE name = 'cron.database_name');
  -- Few roles may read cron.database_name, but every role may ask whether pg_cron has defined it.
  cron_is_loaded boolean := 'NO_SHOW_ALL' <> ALL (pg_settings_get_flags('cron.database_name'));
  -- pg_cron accepts a schedule in seconds since version 1.5. If it is installed in another
  -- database, we assume the version that the server offers.
  has_seconds boolean := string_to_array(
    substring(
      coalesce(
        cron_version,
        (SELECT default_version FROM pg_available_extensions WHERE name = 'pg_cron'),
        '1.5')
      FROM '^[0-9.]+'),
    '.')::integer[] >= '{1,5}';
  seconds integer;
  schedule text;
  job bigint;
BEGIN
  EXECUTE format(
    'SELECT extract(epoch FROM %s.idempotency_setting(''cleanup_interval''::text)::interval)', home)
  INTO seconds;
  schedule := CASE
    WHEN seconds < 60 AND has_seconds THEN seconds || ' seconds'
    WHEN seconds = 86400 THEN '0 0 * * *'
    WHEN seconds % 3600 = 0 AND 86400 % seconds = 0 THEN format('0 */%s * * *', seconds / 3600)
    WHEN seconds % 60 = 0 AND 3600 % seconds = 0 THEN format('*/%s * * * *', seconds / 60)
  END;
  IF schedule IS NULL THEN
    RAISE 'idempotency.cleanup_interval has no cron schedule' USING
      ERRCODE = 'invalid_parameter_value',
      DETAIL = format('It is %s seconds.', seconds),
      HINT = CASE WHEN has_seconds THEN 'Set it to 1 to 59 seconds,' ELSE 'Set it to' END ||
        ' a number of minutes that divides an hour, or a number of hours that divides a day.';
  END IF;
  IF cron_version IS NULL THEN
    RAISE 'extension pg_cron is not installed in this database' USING
      ERRCODE = 'undefined_object',
      DETAIL = 'The scheduled cleanup is a job of pg_cron. '
        'CALL idempotency_cleanup() works without it. '
        'The job logs in like a client, so give its role a password, and put that into the '
        '.pgpass of the server''s system user: see docs/setup.md#delete-expired-keys. '
        'After you have scheduled a job, confirm its first run in cron.job_run_details.',
      HINT = CASE
        -- Whoever controls our schema decides what the job runs, so it must not be a superuser's.
        WHEN cron_is_loaded THEN format(
          'Choose a member of idempotency_worker that is not a superuser, and schedule its job in '
            'the database %s. The schedule is %L, and the command is %L.',
          coalesce(quote_ident(cron_database), 'that cron.database_name names, usually postgres'),
          schedule, command)
        ELSE format(
          'Install postgresql-%s-cron, add pg_cron to shared_preload_libraries, '
            'and restart the server. Then call this function again.',
          current_setting('server_version_num')::integer / 10000)
      END;
  END IF;
  IF NOT has_schema_privilege('cron', 'USAGE') THEN
    RAISE 'permission denied for schema cron' USING
      ERRCODE = 'insufficient_privilege',
      HINT = format('If %I may schedule jobs, let a superuser grant it USAGE on that schema.',
        CURRENT_USER);
  END IF;
  IF NOT (SELECT rolcanlogin FROM pg_roles WHERE rolname = CURRENT_USER) THEN
    RAISE 'role "%" cannot log in', CURRENT_USER USING
      ERRCODE = 'object_not_in_prerequisite_state',
      DETAIL = 'pg_cron runs a job in a session of the role that scheduled it.',
      HINT = 'Schedule the cleanup as a role with LOGIN that is a member of idempotency_worker.';
  END IF;
  -- Remove an old job that is switched off or runs in another database, because cron.schedule would
  -- leave it that way.
  PERFORM cron.unschedule(jobid)
  FROM cron.job
  WHERE jobname = 'idempotency_cleanup'
  AND username = CURRENT_USER
  AND NOT (active AND database = current_database());
  job := cron.schedule('idempotency_cleanup', schedule, command);

  -- An ordinary role can read neither pg_cron's settings nor pg_hba.conf, so only a run can tell.
  RAISE NOTICE 'the cleanup is scheduled, but only a run shows whether its job can log in' USING
    DETAIL = format('By default, pg_cron connects as %I, '
      'and has no password but those in the .pgpass of the server''s system user.', CURRENT_USER),
    HINT = format('In %s seconds, look for "succeeded": SELECT status, return_message '
      'FROM cron.job_run_details WHERE jobid = %s ORDER BY runid DESC LIMIT 5;', seconds, job);
  RETURN job;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_add_principal(id uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- Our schema's name was written into this function at installation. The extension's schema can be
  -- renamed later, so we ask pg_extension first.
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  -- We insert only into a table named principals. If the foreign key refers to another table, such
  -- as the application's users, the application has to add the row.
  principals regclass := (
    SELECT confrelid
    FROM pg_constraint
    JOIN pg_class ON pg_class.oid = confrelid
    WHERE conrelid = to_regclass(home || '.idempotency_keys')
    AND contype = 'f'
    AND relname = 'principals'
    LIMIT 1);
BEGIN
  IF principals IS NULL THEN
    RETURN false;
  END IF;
  -- The INSERT has no ON CONFLICT, because Citus would then require the UPDATE privilege too.
  EXECUTE format('INSERT INTO %s (id) VALUES ($1)', principals) USING id;
  RETURN true;
EXCEPTION WHEN unique_violation THEN
  RETURN true; -- a concurrent request was faster
WHEN insufficient_privilege OR integrity_constraint_violation THEN
  RAISE WARNING 'could not add the principal of a request' USING
    DETAIL = SQLERRM || '.',
    HINT = format('Insert it before the request, or decide whether %I may insert into %s.',
      CURRENT_USER, principals);
  RETURN false;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_tables(home regnamespace)
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys text := home || '.idempotency_keys';
  principals text := home || '.principals';
  add_constraint text := format(
    'ALTER TABLE %s ADD CONSTRAINT made_by_pg_idempotency CHECK (true) NOT VALID', principals);
  database_owner regrole := (SELECT datdba FROM pg_database WHERE datname = current_database());
  create_keys text;
  open_databases text;
  missing text;
BEGIN
  -- Migration 00001 marks the table principals as ours with a COMMENT ON TABLE. We add the
  -- constraint made_by_pg_idempotency as a second sign, because a constraint survives a changed
  -- comment and a dump without comments.
  IF obj_description(to_regclass(principals), 'pg_class')
      LIKE 'Who sends requests; idempotency keys %'
    AND NOT EXISTS (
      SELECT FROM pg_constraint
      WHERE conrelid = to_regclass(principals) AND conname = 'made_by_pg_idempotency')
  THEN
    BEGIN
      EXECUTE add_constraint;
      RETURN NEXT 'added the constraint made_by_pg_idempotency to ' || principals;
    EXCEPTION WHEN insufficient_privilege THEN
      NULL; -- the COMMENT ON TABLE of principals still shows that we have created the table
    END;
  END IF;

  IF to_regclass(keys) IS NOT NULL THEN
    SELECT string_agg(name, ', ') INTO missing
    FROM unnest('{principal_id, key, action, request_sha256, state, response_status, response_body,
      resource_id, created_at, expires_at}'::name[]) AS name
    WHERE name NOT IN (SELECT attname FROM pg_attribute WHERE attrelid = keys::regclass);
    IF missing IS NOT NULL THEN
      RAISE SQLSTATE 'IK005' USING
        MESSAGE = 'table idempotency_keys has an unexpected definition',
        DETAIL = format('%s lacks these columns: %s.', keys, missing),
        HINT = 'If the table belongs to your application, install pg_idempotency in a schema of '
          'its own, which you choose with --schema. If you have created the extension, drop it '
          'first.';
    END IF;
    RETURN;
  END IF;

  -- The tables get the same comments as in migrations 00001 and 00002, because our SQL recognizes
  -- its own tables by those comments.
  IF to_regclass(principals) IS NULL THEN
    EXECUTE format('CREATE TABLE %s (id uuid PRIMARY KEY)', principals);
    EXECUTE format('COMMENT ON TABLE %s IS %L', principals,
      'Who sends requests; idempotency keys are valid per principal.');
    EXECUTE add_constraint;
    RETURN NEXT 'created the table ' || principals;
  END IF;

  create_keys := $table$
    CREATE TABLE %s (
      principal_id    uuid        NOT NULL %s,
      key             uuid        NOT NULL,
      action          text        NOT NULL,
      request_sha256  bytea       NOT NULL,
      state           text        NOT NULL DEFAULT 'in_progress'
                                  CHECK (state IN ('in_progress', 'completed')),
      response_status smallint,
      response_body   jsonb,
      resource_id     uuid,
      created_at      timestamptz NOT NULL DEFAULT now(),
      expires_at      timestamptz NOT NULL,
      PRIMARY KEY (principal_id, key)
    )$table$;
  -- We simply try the foreign key, because PostgreSQL knows best whether the application's table
  -- principals fits. The foreign key is part of CREATE TABLE, because adding it later would read
  -- principals, and so run code of that table's owner with our privileges.
  BEGIN
    EXECUTE format(create_keys, keys, format('REFERENCES %s (id) ON DELETE CASCADE', principals));
  EXCEPTION WHEN undefined_column OR datatype_mismatch OR invalid_foreign_key OR wrong_object_type
  THEN
    EXECUTE format(create_keys, keys, '');
    RAISE WARNING '% has no foreign key to %, so it accepts every principal', keys, principals
      USING DETAIL = 'The table of your application has no unique column id of the type uuid.',
      HINT = 'In a schema of its own, pg_idempotency has its own table of principals.';
  END;
  EXECUTE format('CREATE INDEX ON %s (expires_at)', keys);
  EXECUTE format('COMMENT ON TABLE %s IS %L', keys,
    'Idempotency keys with the final response to each request. '
    'Written by the functions of pg_idempotency.');
  RETURN NEXT 'created the table ' || keys;

  BEGIN
    EXECUTE format('ALTER TABLE %s ALTER response_body SET COMPRESSION lz4', keys);
  EXCEPTION WHEN feature_not_supported THEN
    NULL; -- this server is built without lz4
  END;

  -- Our roles belong to the whole server. Only the operator knows which logins a database needs.
  SELECT string_agg(quote_ident(datname), ', ' ORDER BY datname)
    FILTER (WHERE has_database_privilege('public', oid, 'CONNECT')) INTO open_databases
  FROM pg_database
  WHERE datname = current_database()
  OR oid IN (SELECT dbid FROM pg_shdepend WHERE refobjid = to_regrole('idempotency_app'))
  HAVING count(*) > 1
  AND EXISTS (SELECT FROM pg_auth_members WHERE roleid = to_regrole('idempotency_app'));
  IF open_databases IS NOT NULL THEN
    RAISE WARNING 'services of other databases can read the responses in: %', open_databases USING
      DETAIL = 'Several databases have pg_idempotency, and every login may connect to these.',
      HINT = 'Restrict CONNECT there: see docs/setup.md#install.';
  END IF;

  IF NOT has_table_privilege(database_owner, keys, 'SELECT') THEN
    RAISE NOTICE 'the owner of the database cannot read the table %', keys USING
      DETAIL = format('pg_dump now fails for the role %s.', database_owner),
      HINT = format('If that role makes your backups, run: GRANT USAGE ON SCHEMA %1$s TO %4$s; '
        'GRANT SELECT ON %2$s, %3$s TO %4$s;', home, principals, keys, database_owner);
  END IF;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_roles()
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  role text;
BEGIN
  FOREACH role IN ARRAY ARRAY['idempotency_app', 'idempotency_worker'] LOOP
    CONTINUE WHEN to_regrole(role) IS NOT NULL;
    BEGIN
      EXECUTE format('CREATE ROLE %I NOLOGIN', role);
      RETURN NEXT 'created the role ' || role;
    EXCEPTION
      WHEN duplicate_object OR unique_violation THEN
        NULL; -- roles belong to the cluster, and another database was faster
      WHEN insufficient_privilege THEN
        RAISE WARNING 'the role % does not exist, and you may not create it', role
          USING DETAIL = 'Only the owner of the table can use the functions.',
          HINT = 'If another role needs them, let an administrator create our roles, and then '
            'install again. See docs/setup.md#without-the-extension.';
    END;
  END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_warnings(home regnamespace)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys regclass := to_regclass(home || '.idempotency_keys');
  principals regclass := to_regclass(home || '.principals');
  own_principals regclass;
  stranger record;
BEGIN
  -- Citus commits in two phases only if it manages each table that the transaction has written. So
  -- the table of keys must be distributed, or a key and its write might not commit together. The
  -- two IFs are nested, because a query on pg_dist_partition cannot be planned without Citus.
  IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
    IF NOT EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = keys AND partmethod = 'h')
    THEN
      RAISE WARNING 'Citus needs the extension pg_idempotency and its migration for Citus'
        USING DETAIL = format('%s is not distributed. If a handler writes to a distributed table, '
          'a retry can write a second time.', keys),
        HINT = 'Run: '
          || CASE WHEN EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_idempotency') THEN ''
            ELSE 'migrations/migrate extension CONNINFO, as a superuser (if another role owns the '
              'tables, read docs/upgrading.md#security-notice first). Then: ' END
          || 'migrations/migrate up CONNINFO migrations/citus. The folder migrations is in the '
          'sources of pg_idempotency, and in /usr/share/idempotency with idempotency-tools.';
    END IF;
  END IF;

  -- Some of our functions run as the table's owner, and find the table by its schema's name. We
  -- only warn, because the application may depend on who owns what. The hint's GRANT gives back all
  -- privileges that the schema's owner had.
  FOR stranger IN
    SELECT holder::regrole AS name, nspowner::regrole AS grantee, relowner::regrole AS superuser
    FROM pg_class AS c
    JOIN pg_roles AS r ON r.oid = relowner AND rolsuper
    JOIN pg_namespace AS n ON n.oid = relnamespace
    JOIN pg_database ON datname = current_database()
    CROSS JOIN coalesce(nullif(nspowner, 'pg_database_owner'::regrole), datdba) AS holder
    WHERE c.oid = keys AND NOT pg_has_role(holder, relowner, 'MEMBER')
  LOOP
    RAISE WARNING 'the role % could get its own code run by a superuser', stranger.name
      USING DETAIL = format('It owns the schema %s, and a superuser owns our tables in it. '
        'See docs/upgrading.md#security-notice.', home),
      HINT = format('As a superuser, run: ALTER SCHEMA %1$s OWNER TO %2$s; '
        'GRANT ALL ON SCHEMA %1$s TO %3$s WITH GRANT OPTION;',
        home, stranger.superuser, stranger.grantee);
  END LOOP;

  EXECUTE format('SELECT %s.idempotency_own_principals()', home) INTO own_principals;

  -- Warn if the table principals looks like ours, but has neither the COMMENT ON nor the constraint
  -- made_by_pg_idempotency that would prove it. Both are missing if a table that did not have the
  -- constraint yet was restored from a dump without comments.
  IF own_principals IS NULL
    AND NOT has_table_privilege(to_regrole('idempotency_app'), principals, 'INSERT')
    AND EXISTS (SELECT FROM pg_constraint WHERE conrelid = keys AND confrelid = principals)
    AND NOT EXISTS (
      SELECT FROM pg_attribute
      WHERE attrelid = principals AND attnum > 1 AND NOT attisdropped)
  THEN
    RAISE WARNING 'new users get a 401 until they have a row in %', principals
      USING DETAIL = 'Nothing says that pg_idempotency has created this table.',
      HINT = format('If it has, run: ALTER TABLE %s ADD CONSTRAINT made_by_pg_idempotency '
        'CHECK (true) NOT VALID;', principals);
  END IF;

  -- Default privileges can open our tables to other roles. We only warn, because services may
  -- depend on such privileges.
  FOR stranger IN
    SELECT coalesce(nullif(held.grantee, 0)::regrole::text, 'PUBLIC') AS name,
      string_agg(DISTINCT c.oid::regclass::text, ', ') AS tables
    FROM pg_class AS c
    CROSS JOIN aclexplode(c.relacl) AS held
    JOIN pg_default_acl AS d ON d.defaclobjtype = 'r' AND d.defaclnamespace IN (0, home)
    JOIN aclexplode(d.defaclacl) AS given USING (grantee, privilege_type)
    WHERE c.relnamespace = home
    AND (coalesce(pg_partition_root(c.oid), c.oid) = keys
      OR c.relname = 'idempotency_settings' AND privilege_type <> 'SELECT'
      OR c.oid = own_principals)
    AND NOT c.relrowsecurity
    AND held.grantee <> c.relowner
    AND NOT EXISTS (
      SELECT FROM pg_roles
      WHERE rolname IN ('idempotency_app', 'idempotency_worker')
      AND pg_has_role(nullif(held.grantee, 0), oid, 'MEMBER'))
    GROUP BY held.grantee
  LOOP
    RAISE WARNING 'default privileges give % access to %', stranger.name, stranger.tables
      USING DETAIL = 'These tables hold the stored responses, and decide whether a retry runs.',
      HINT = format('If it is the role of your service, grant it idempotency_app. '
        'If it makes backups, first see docs/production.md#backups. '
        'Otherwise run: REVOKE ALL ON %s FROM %s;', stranger.tables, stranger.name);
  END LOOP;

  -- Also warn if default privileges let other roles execute the cleanup. That privilege is enough
  -- to delete keys, because the cleanup runs with the privileges of the table's owner.
  FOR stranger IN
    SELECT grantee::regrole AS name,
      string_agg(DISTINCT p.oid::regprocedure::text, ', ') AS routines
    FROM pg_proc AS p
    CROSS JOIN aclexplode(p.proacl) AS held
    JOIN pg_default_acl AS d ON d.defaclobjtype = 'f' AND d.defaclnamespace IN (0, home)
    JOIN aclexplode(d.defaclacl) AS given USING (grantee)
    WHERE p.pronamespace = home
    AND p.proname IN ('idempotency_cleanup', 'idempotency_delete_expired')
    AND grantee NOT IN (0, p.proowner)
    AND pg_has_role(nullif(grantee, 0), to_regrole('idempotency_worker'), 'MEMBER') IS NOT TRUE
    GROUP BY grantee
  LOOP
    RAISE WARNING 'default privileges let % call %', stranger.name, stranger.routines
      USING DETAIL = 'The cleanup deletes expired keys with the privileges of the table''s owner.',
      HINT = format('If that role runs the cleanup, grant it idempotency_worker. '
        'Otherwise run: REVOKE ALL ON ROUTINE %s FROM %s;', stranger.routines, stranger.name);
  END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_search_secrets(keys regclass, sample integer)
RETURNS TABLE (action text, reason text, responses bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
DECLARE
  -- We examine only a sample of the responses. The limit per action keeps a busy route from filling
  -- that sample, and the limits on size keep large responses from making this function slow.
  responses_per_action constant integer := 10;
  responses_in_all constant integer := 1000;
  characters_per_response constant integer := 65536;
  stored_bytes_per_response constant integer := 262144;
  labels constant text := '^(?:[(](?:settled|header|draft)[)] )+';
  -- The path in an action can itself contain a token, so we hide each segment that could be an id,
  -- except for a version such as "v1".
  an_id constant text := '/(?!v[0-9]+(?:[/ ]|$))(?:[^/ ]*[0-9][^/ ]*|[^/ ]{20,})';
  -- Such a segment can also be a route's name. A token can consist of words too, so we print only
  -- well-known names.
  a_known_name constant text := '(?:(?:v[0-9](?:[.][0-9]|alpha[0-9]?|beta[0-9]?)|oauth[12]|[23]fa'
    '|3ds|s3|ec2)(?:[_-][a-z]{1,12})?|[A-Za-z_-]*(?:[Tt]oken|secret|Secret|[Cc]redential|[Kk]ey'
    '|[Pp]assword|[Ss]ession)s?)(?:[/ ]|$)';
  a_hidden_segment constant text := '(?!/' || a_known_name || ')' || an_id;
  -- A segment counts as a token if it looks random and is longer than the usual ids. After a name
  -- such as "invitations", 20 characters are enough. A UUID counts as an id.
  a_token constant text := '/[^/ ]*[A-Za-z0-9]{32}'
    '|/(?=[^/ ]*[A-Z])(?=[^/ ]*[a-z])(?=[^/ ]*[0-9])[A-Za-z0-9_.-]{32}'
    '|(?:[Tt]oken|[Kk]ey|secret|passw|invit|reset|confirm|verif)[^/ ]*/'
    '(?![0-9A-Fa-f]{8}-)(?=[^/ ]*[0-9A-Z])[^/ ]{20}';
  secret_name constant text := '(token|secret|passw|passphrase|api.?key|private.?key|credential|jwt'
    '|invit|recovery.?code|backup.?code)';
  -- Maps each reason that we report to a pattern for the text of a response. Case is ignored.
  -- Dollar quotes keep the backslashes independent of standard_conforming_strings.
  signs constant jsonb := jsonb_build_object(
    'a member or header whose name suggests a secret',
      format($re$"[\w-]*%s[\w-]*": *(\[\s*)?"[^"]$re$, secret_name),
    'an element whose name suggests a secret',
      format($re$<[\w:-]*%s[\w-]*(\s[^<>]*[^<>/])?>\s*(<!\[CDATA\[)?[^<\s]{8}$re$, secret_name),
    'a JSON Web Token', $re$eyJ[\w-]{8,}\.[\w-]{8,}\.$re$,
    'a password hash',
      $re$\$(2[aby]|[56y]|argon2|scrypt|bcrypt|pbkdf2)[\w-]*\$|pbkdf2[_:]sha|scrypt:\d$re$,
    'a private key', '-----BEGIN [A-Z ]*PRIVATE KEY',
    'the key of a known service',
      $re$\m([sr]k_(live|test)_|whsec_|gh[pousr]_|xox[bp]-|AKIA)\w{12}$re$,
    'a link with a credential', $re$otpauth://|://[^/\s:"]+:[^/\s@"]+@$re$
      || $re$|[?&](amp;)?[\w-]*(token|signature|secret|key)=[^&"\s]{12}$re$);
  -- A page shows a new key as a whole element, or as the value of an input. We skip hidden inputs,
  -- because every form has one with a CSRF token. Slugs and UUIDs consist of short parts.
  hidden_input constant text := $re$<input\s[^<>]*type=["']?hidden[^<>]*>$re$;
  shown_word constant text := $re$(?:value=["']|>\s*)[\w+=-]{22,}\s*["'<]$re$;
  long_part constant text := '[a-zA-Z0-9]{13}';
  letter_and_digit constant text := '[a-zA-Z][0-9]|[0-9][a-zA-Z]';
  odd_capitals constant text := '[a-z][A-Z]{2}';
  telling_name constant text :=
    $re$token|secret|passw|credential|\mkeys?\M|api.?key|invit|export|backup|config$re$;
  a_file constant text := 'attachment|csv|zip|pdf|octet-stream|spreadsheet';
  -- The reasons for which we report the response in the row k. A negative response_status means
  -- that response_body holds the whole response, with the members "headers" and "body" (or
  -- "base64"). Otherwise response_body is just the JSON body.
  reasons_of_row constant text := format($sql$(
    SELECT array_remove(ARRAY[
        CASE WHEN body IS NULL THEN 'a response that is too large to be read' END,
        CASE WHEN is_whole AND (body ? 'base64' OR concat(body #>> '{headers,Content-Type}',
          body #>> '{headers,Content-Disposition}') ~* %L) THEN 'a file' END,
        CASE WHEN EXISTS (
          SELECT
          FROM regexp_replace(content COLLATE "C", %L, '', 'gi') AS visible,
            regexp_matches(visible, %L, 'g') AS word
          WHERE word[1] ~ %L AND word[1] ~ %L OR word[1] ~ %L)
        THEN 'a random value in HTML or XML' END,
        CASE WHEN regexp_replace(k.action COLLATE "C", %L, '/*', 'g') ~* %L
        THEN 'the name of the action' END], NULL)
      || ARRAY(SELECT key FROM jsonb_each_text(%L) WHERE content COLLATE "C" ~* value)
    FROM (
      SELECT k.response_status < 0 AS is_whole,
        CASE WHEN pg_column_size(k.response_body) <= %s THEN k.response_body END AS body) AS stored,
      left(CASE WHEN is_whole THEN concat(body -> 'headers', body ->> 'body') ELSE body::text END,
        %s) AS content)$sql$,
    a_file, hidden_input, shown_word, letter_and_digit, long_part, odd_capitals, a_hidden_segment,
    telling_name, signs, stored_bytes_per_response, characters_per_response);
  has_response constant text := $sql$state = 'completed' AND response_body IS NOT NULL AND CASE
      WHEN pg_column_size(response_body) > 100 THEN true -- without fetching a large body
      ELSE response_body <> '{"one_time_secret": true}'
    END$sql$;
  has_body text;
  can_hold_secret text;
  any_response boolean;
  sampled_since timestamptz;
  chosen record;
  actions text[];
  reasons text[];
  found text[];
  read bigint := 0;
BEGIN
  -- Without a table, we return our rules, so that idempotency_remove_secrets needs no copy of them.
  IF keys IS NULL THEN
    RETURN QUERY VALUES ('labels', labels, read), ('an_id', an_id, 0), ('a_token', a_token, 0),
      ('a_hidden_segment', a_hidden_segment, 0), ('reasons_of_row', reasons_of_row, 0);
    RETURN;
  ELSIF (sample > 0) IS NOT TRUE THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'sample must be positive',
      DETAIL = 'It is the number of recent keys among which the function looks.',
      HINT = 'Leave it out to use 20,000.';
  END IF;

  -- The index on expires_at cannot find the latest keys, because each route can have its own ttl.
  -- So we read the table, and sort only the times, which fit into memory.
  -- Keys without a body or a token, such as messages, would crowd out the responses. If withheld
  -- responses and open cases fill the whole sample, we try again without them.
  FOREACH has_body IN ARRAY ARRAY['response_body IS NOT NULL', has_response] LOOP
    can_hold_secret := format(
      '(%s OR action LIKE %L AND action COLLATE "C" ~ %L AND action COLLATE "C" ~ %L)',
      has_body, '%/' || repeat('_', 20) || '%', '/[^/ ]{20}', a_token); -- the quick tests first
    EXECUTE format($query$
      SELECT min(created_at), bool_or(has_response)
      FROM (
        SELECT created_at, %s AS has_response FROM %s WHERE %s ORDER BY created_at DESC LIMIT $1
      ) AS recent$query$, has_response, keys, can_hold_secret)
    INTO sampled_since, any_response
    USING sample;
    EXIT WHEN any_response IS NOT FALSE;
  END LOOP;

  FOR chosen IN EXECUTE format($query$
    WITH recent AS (
      SELECT principal_id, key, action, created_at, abs(response_status) / 100 = 2 AS is_success,
        %s AS has_response
      FROM %s
      WHERE created_at >= $5 AND %s
      ORDER BY created_at DESC
      LIMIT $1
    ), named AS MATERIALIZED (
      SELECT *, action COLLATE "C" ~ $6 AS has_token,
        regexp_replace(regexp_replace(action COLLATE "C", $7, ''), $2, '/*', 'g') AS route
      FROM recent
    ), numbered AS (
      SELECT *, count(*) FILTER (WHERE has_token) OVER (PARTITION BY route) AS tokens,
        row_number() OVER (
          PARTITION BY route ORDER BY has_response DESC, is_success DESC, created_at DESC)
      FROM named
      WHERE has_response OR has_token
    )
    SELECT principal_id, key, route, has_response,
      CASE row_number WHEN 1 THEN tokens::integer ELSE 0 END AS tokens
    FROM numbered
    WHERE row_number <= $3
    ORDER BY row_number
    LIMIT $4$query$, has_response, keys, can_hold_secret)
    USING sample, a_hidden_segment, responses_per_action, responses_in_all, sampled_since, a_token,
      labels
  LOOP
    reasons := reasons || array_fill(text 'a token in the path', ARRAY[chosen.tokens]);
    actions := actions || array_fill(chosen.route::text, ARRAY[chosen.tokens]);
    CONTINUE WHEN NOT chosen.has_response;

    EXECUTE format('SELECT %s FROM %s AS k WHERE principal_id = $1 AND key = $2',
      reasons_of_row, keys)
    INTO found
    USING chosen.principal_id, chosen.key;
    CONTINUE WHEN found IS NULL; -- the key has been deleted meanwhile

    read := read + 1;
    reasons := reasons || found;
    actions := actions || array_fill(chosen.route::text, ARRAY[cardinality(found)]);
  END LOOP;

  RETURN QUERY
  SELECT hit.action, hit.reason, count(*)
  FROM unnest(actions, reasons) AS hit (action, reason)
  GROUP BY 1, 2
  ORDER BY hit.action COLLATE "C", hit.reason COLLATE "C";
  RETURN QUERY
  SELECT NULL, 'only these responses were read, and a secret can look like any other value', read;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_remove_secrets(action text)
RETURNS bigint
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
SET enable_nestloop = off -- a loop would read all keys of a principal for each of its keys
AS $$
DECLARE
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  keys regclass := home || '.idempotency_keys';
  earlier_principal text := current_setting('app.principal', true);
  rules jsonb; -- the patterns of the search, and its test of a row
  -- These segments cannot be a route's name: a number, hexadecimal digits or a UUID, and a random
  -- text, in which digits and letters, or small letters and capitals, alternate.
  a_sure_id constant text := '(?=/(?:[^A-Za-z/ ]+|[0-9A-Fa-f-]{6,})(?:[/ ]|$)'
    '|/[^/ ]*[0-9][A-Za-z]+[0-9]+[A-Za-z]+[0-9]'
    '|/(?=[^/ ]*[a-z][A-Z][0-9][^/ 0-9])[^/ ]{32})';
  a_percent_sign constant text := '/%(?=[/ ]|$)';
  a_secret_word constant text := $re$token|secret|passw|credential|\mkeys?\M|api.?key|invit$re$;
  route text;
  outline text;
  -- These are SQL expressions about the row k.
  bare text;
  without_ids text;
  fits text;
  has_ids text;
  has_response constant text :=
    $sql$k.state = 'completed' AND k.response_body <> '{"one_time_secret": true}'$sql$;
  has_token text;
  holds_secret text;
  can_change text;

  is_stored boolean;
  is_one_route boolean;
  means_all boolean;
  means_ids boolean := true;
  stored record;
  reasons text[];
  shows_secret boolean;
  flagged_principals uuid[]; -- of the responses that show a secret
  flagged_keys uuid[];
  flagged jsonb; -- the same keys, by principal
  principals uuid[] := '{NULL}'; -- null stands for all principals at once
  principal uuid;
  changed bigint;
  removed bigint := 0;
  remaining bigint;
  spared bigint;
BEGIN
  IF row_security_active(keys) THEN
    IF NOT (
      SELECT coalesce(
        bool_and(polpermissive) AND bool_or(pg_get_expr(polqual, polrelid) = 'true'), false)
      FROM pg_policy, unnest(polroles) AS role
      WHERE polrelid = keys AND polcmd IN ('r', '*') AND (role = 0 OR pg_has_role(role, 'USAGE')))
    THEN
      RAISE insufficient_privilege USING
        MESSAGE = 'row-level security can hide stored secrets from this role',
        DETAIL = 'No policy of idempotency_keys shows it the keys of all principals.',
        HINT = 'Use a role that is a member of both idempotency_app and idempotency_worker.';
    END IF;
  END IF;

  EXECUTE format('SELECT jsonb_object_agg(action, reason) '
    'FROM %s.idempotency_search_secrets(NULL::regclass, 1)', home)
  INTO rules;
  route := regexp_replace(
    regexp_replace(action COLLATE "C", rules ->> 'labels', ''), a_percent_sign, '/*', 'g');
  -- A quick test that spares most rows of other routes the regular expressions.
  outline := '%' || regexp_replace(route COLLATE "C", '[^A-Za-z0-9/ ]+', '%', 'g');
  bare := format($sql$regexp_replace(k.action COLLATE "C", %L, '')$sql$, rules ->> 'labels');
  without_ids := format($sql$regexp_replace(%s, %L, '/*', 'g')$sql$,
    bare, a_sure_id || (rules ->> 'an_id'));
  has_ids := format('%L IN (%s, %s)', route, bare, without_ids);
  fits := format($sql$k.action LIKE %L AND (%s
    OR %L IN (regexp_replace(%4$s, %5$L, '/*', 'g'), regexp_replace(%4$s, %6$L, '/*', 'g')))$sql$,
    outline, has_ids, route, bare, rules ->> 'a_hidden_segment', rules ->> 'an_id');
  has_token := format('k.action COLLATE "C" ~ %L', rules ->> 'a_token');

  EXECUTE format('SELECT count(*) > 0, count(DISTINCT %s) = 1 FROM %s AS k WHERE %s',
    without_ids, keys, fits)
  INTO is_stored, is_one_route;
  IF NOT is_stored THEN
    RAISE WARNING 'no stored key has this action' USING
      HINT = 'Pass an action as it is stored, or as idempotency_stored_secrets prints it.';
  END IF;

  -- A pattern can fit several routes, so we remove the responses that show a secret. But the caller
  -- may know of other secrets. So we also remove those of an action that is given in full, and of
  -- paths with plain ids, unless only the other paths have had secrets. And we remove all, if the
  -- pattern has a "%", names a secret, or fits a single route that the search reports.
  means_all := action COLLATE "C" ~ a_percent_sign OR route COLLATE "C" ~* a_secret_word;
  FOR stored IN EXECUTE format($query$
    SELECT principal_id, key, %s AS has_ids, %s AS has_token, %s AS has_response,
      (response_body = '{"one_time_secret": true}') IS TRUE AS is_withheld
    FROM %s AS k WHERE %s ORDER BY has_ids$query$, has_ids, has_token, has_response, keys, fits)
  LOOP
    EXIT WHEN means_all OR stored.has_ids AND means_ids;
    reasons := NULL;
    IF stored.has_response THEN -- one row at a time, because Citus cannot plan this for all workers
      EXECUTE format('SELECT %s FROM %s AS k WHERE principal_id = $1 AND key = $2',
        rules ->> 'reasons_of_row', keys)
      INTO reasons
      USING stored.principal_id, stored.key;
    END IF;
    reasons := coalesce(reasons, '{}');
    -- The name is no sign, because it is the same for each route that the pattern fits.
    shows_secret := stored.has_token OR array_remove(reasons, 'the name of the action') <> '{}';

    IF stored.has_ids THEN
      means_ids := shows_secret OR stored.is_withheld OR reasons <> '{}';
    ELSE
      means_ids := means_ids AND NOT (shows_secret OR stored.is_withheld);
      means_all := is_one_route AND (shows_secret OR reasons <> '{}');
    END IF;
    IF shows_secret THEN
      flagged_principals := flagged_principals || stored.principal_id;
      flagged_keys := flagged_keys || stored.key;
    END IF;
  END LOOP;
  SELECT jsonb_object_agg(id, its_keys) INTO flagged
  FROM (
    SELECT id, jsonb_object_agg(key, true) AS its_keys
    FROM unnest(flagged_principals, flagged_keys) AS one (id, key)
    GROUP BY id) AS by_principal;

  holds_secret := format(
    '%s AND (%s OR %s AND (%L OR %L AND %s OR $1 -> k.principal_id::text ? k.key::text))',
    fits, has_token, has_response, means_all, means_ids, has_ids);
  -- Three kinds of rows are still needed as they are. A 307 or 308 leads a retry to its own row.
  -- An unfinished request needs its times and the results of its steps. And a request's path has to
  -- match that of its steps, because that keeps a client from reading them (see sql/labels.sql).
  can_change := format($sql$
    k.state = 'completed' AND abs(k.response_status) NOT IN (102, 307, 308)
    AND NOT EXISTS (
      SELECT FROM (
        SELECT DISTINCT principal_id, request_sha256, action FROM %1$s
        WHERE ($2 IS NULL OR principal_id = $2) AND response_status BETWEEN 100 AND 102) AS request
      WHERE request.principal_id = k.principal_id AND request.request_sha256 = k.request_sha256
      AND starts_with(k.action, regexp_replace(request.action, %2$L, '') || ' '))
    AND NOT EXISTS (
      SELECT FROM %1$s AS step
      WHERE step.principal_id = k.principal_id AND step.request_sha256 = k.request_sha256
      AND step.action LIKE %3$L AND step.action COLLATE "C" ~ %4$L
      AND starts_with(step.action, regexp_replace(k.action, %2$L, '') || ' '))$sql$,
    keys, rules ->> 'labels', outline || ' %', rules ->> 'a_token');

  IF row_security_active(keys) THEN
    -- The policy for updates allows only one principal at a time.
    EXECUTE format('SELECT array_agg(DISTINCT principal_id) FROM %s AS k WHERE %s',
      keys, holds_secret)
    INTO principals
    USING flagged;
  END IF;

  FOREACH principal IN ARRAY coalesce(principals, '{}') LOOP
    PERFORM set_config('app.principal', coalesce(principal::text, earlier_principal), true);
    -- A success gets the placeholder of the rule one_time_secret, which needs a 2xx. An error only
    -- loses its body and headers, because the placeholder would tell the client that it succeeded.
    EXECUTE format($query$
      UPDATE %s AS k
      SET response_status = CASE
          WHEN abs(response_status) / 100 = 3 AND response_body IS NOT NULL THEN 200
          ELSE abs(response_status)
        END,
        response_body = CASE
          WHEN abs(response_status) < 400 AND response_body IS NOT NULL
          THEN jsonb '{"one_time_secret": true}'
        END,
        action = CASE
          WHEN action COLLATE "C" ~ $3 THEN regexp_replace(action COLLATE "C", $4, '/*', 'g')
          ELSE action
        END
      WHERE ($2 IS NULL OR principal_id = $2) AND %s AND %s$query$, keys, holds_secret, can_change)
    USING CASE
        WHEN principal IS NULL THEN flagged
        ELSE jsonb_build_object(principal, flagged -> principal::text) -- spares a copy of all keys
      END,
      principal, rules ->> 'a_token', rules ->> 'an_id';
    GET DIAGNOSTICS changed = ROW_COUNT;
    removed := removed + changed;
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true);

  EXECUTE format('SELECT count(*) FILTER (WHERE %s), count(*) FROM %s AS k WHERE %s AND (%s OR %s)',
    holds_secret, keys, fits, has_response, has_token)
  INTO remaining, spared
  USING flagged;
  IF spared > remaining THEN
    RAISE WARNING 'kept responses that show no sign of a secret: %', spared - remaining USING
      DETAIL = 'They fit the pattern, but may belong to another route.',
      HINT = 'List the actions in idempotency_keys, and pass each one that you mean in full. '
        'Only if you mean all of them, write "%" for "*".';
  END IF;
  IF remaining > 0 THEN
    RAISE WARNING 'keys of this action that may still hold a secret: %', remaining USING
      DETAIL = 'A key is skipped if its request is unfinished, its response is a 307 or 308, its '
        'steps still have a token in their path, or a policy forbids the update.',
      HINT = 'Settle open cases, remove the secrets of the steps, and call this function again.';
  END IF;
  RETURN removed;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_erase_keys(
  home regnamespace, principal uuid, requests uuid[], OUT erased bigint, OUT kept bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_held text := $sql$(state = 'in_progress' AND response_body -> 'first_status' IS NULL)$sql$;
  is_unfinished text := format('(%s OR response_status = 102)', is_held);
  is_redirect text := $sql$(abs(response_status::integer) IN (307, 308)
    OR response_status = 101 AND response_body ->> 'first_status' IN ('307', '308')) IS TRUE$sql$;
  -- Steps, and attempts from before version 1.8, have not recorded this setting.
  own_takeover_after text := $sql$CASE state WHEN 'in_progress'
    THEN (response_body ->> 'takeover_seconds')::integer * interval '1s' END$sql$;
  method constant text := '^(?:[(][a-z]+[)] )*(?:POST|PUT|PATCH|DELETE)';
  all_keys uuid[];
  actions text[];
  candidates record;
  steps record;
  -- The parts of a request are its own key and the keys of its steps. These two arrays are
  -- parallel: part_keys[i] is a part of the request whose key is part_requests[i].
  part_requests uuid[];
  part_keys uuid[];
  silent_since timestamptz;
  is_recent boolean; -- null stands for steps of any age
  moment timestamptz := clock_timestamp();
  followed uuid[] := requests;
BEGIN
  EXECUTE format('SELECT %s.idempotency_silent_since()', home) INTO silent_since;

  -- A request that has followed a redirect is stored under a key of its own.
  WHILE followed IS NOT NULL LOOP
    EXECUTE format($query$
      SELECT array_agg(key)
      FROM %s.idempotency_keys
      WHERE principal_id = $1 AND key = ANY ($2) AND %s$query$, home, is_redirect)
    INTO followed
    USING principal, followed;
    EXECUTE format(
      'SELECT array_agg(%s.idempotency_key_in_chain(key, 1)) FROM unnest($1) AS key', home)
    INTO followed
    USING followed;
    requests := requests || followed;
  END LOOP;

  -- List the keys first, and later delete only the listed keys. If a request commits its first step
  -- while this function runs, the key of that step stays, so a retry does not repeat the step.
  IF requests IS NULL THEN
    EXECUTE format($query$
      SELECT coalesce(array_agg(key), '{}'), array_agg(key) FILTER (WHERE %s)
      FROM %s.idempotency_keys
      WHERE principal_id = $1$query$, is_unfinished, home)
    INTO all_keys, requests
    USING principal;
  END IF;
  part_requests := requests;
  part_keys := requests;

  -- Finds the steps of each request. A step's key is a version 8 UUID, hashed from the request's
  -- key and the step's name. A step's action is the request's action, a space and that name. The
  -- action and the name can contain spaces themselves, so we try the text after each space as a
  -- name.
  --
  -- The work grows with the number of actions times the number of requests, so we take the actions
  -- in batches. There can be very many actions, because all guests share one principal. Most
  -- differ only in their path, so we cut that off, unless a request's action is a bare method.
  --
  -- All keys of a user are listed already, so we only need the steps of requests that may be
  -- running. A first pass finds those requests, and tries only the names of recent steps.
  FOREACH is_recent IN ARRAY CASE WHEN all_keys IS NULL THEN '{NULL}' ELSE ARRAY[true, false] END
  LOOP
    FOR actions IN EXECUTE format($query$
      SELECT array_agg(action)
      FROM (
        SELECT row_number() OVER () * $2 / 10000 AS batch, CASE
            WHEN EXISTS (SELECT FROM %1$s.idempotency_keys WHERE principal_id = $1 AND action ~ $3)
            THEN action
            ELSE regexp_replace(action, $4, '')
          END AS action
        FROM %1$s.idempotency_keys
        WHERE principal_id = $1 AND substr(key::text, 15, 1) = '8' AND $2 > 0
        AND ($6 IS NULL OR $6 = (created_at >= $5))
        GROUP BY 2) AS numbered
      GROUP BY batch$query$, home)
      USING principal, cardinality(requests), method || '$', method || ' /[^ ]*', silent_since,
        is_recent
    LOOP
      -- This statement must not read a table. If it did, Citus would run it on a worker, which
      -- lacks the grants on our functions.
      EXECUTE format($query$
        WITH step AS (
          SELECT DISTINCT substr(action, place + 1) AS name
          FROM unnest($3) AS action, generate_series(1, length(action)) AS place
          WHERE substr(action, place, 1) = ' '
        )
        SELECT array_agg(request) AS requests,
          array_agg(%s.idempotency_key(VARIADIC ARRAY[$1::text, request::text, 'step ' || name]))
            AS keys
        FROM unnest($2) AS request, step$query$, home)
      INTO candidates
      USING principal, requests, actions;

      EXECUTE format($query$
        SELECT array_agg(request) AS requests, array_agg(key) AS keys
        FROM unnest($2, $3) AS part (request, key)
        JOIN %s.idempotency_keys USING (key)
        WHERE principal_id = $1 AND key = ANY ($3)$query$, home)
      INTO steps
      USING principal, candidates.requests, candidates.keys;
      part_requests := part_requests || steps.requests;
      part_keys := part_keys || steps.keys;
    END LOOP;
    EXIT WHEN is_recent IS NOT TRUE;

    EXECUTE format($query$
      SELECT array_agg(DISTINCT request)
      FROM unnest($2, $3) AS part (request, key)
      JOIN %s.idempotency_keys USING (key)
      WHERE principal_id = $1 AND key = ANY ($3) AND (created_at >= $4 OR %s)$query$, home, is_held)
    INTO requests
    USING principal, part_requests, part_keys, silent_since;
  END LOOP;

  -- ANY in place of a join keeps this statement fast even if the statistics expect few keys.
  EXECUTE format($query$
    WITH running AS (
      SELECT unnest(array_agg(key)) AS key
      FROM unnest($3, $4) AS part (request, key)
      JOIN %1$s.idempotency_keys USING (key)
      WHERE principal_id = $1 AND key = ANY ($4)
      GROUP BY request
      HAVING bool_or(%2$s) AND $5 - max(created_at) < greatest(max(%4$s), $6)
      UNION ALL
      SELECT key
      FROM %1$s.idempotency_keys
      WHERE principal_id = $1 AND key = ANY ($4) AND %3$s
      AND $5 - created_at < greatest(%4$s, $6) + interval '24 hours'
    ), deleted AS (
      DELETE FROM %1$s.idempotency_keys
      WHERE principal_id = $1 AND key = ANY ($2) AND key NOT IN (TABLE running)
      AND NOT (%3$s AND $5 - created_at < interval '24 hours') -- a retry has just claimed the key
      AND NOT (%5$s AND left(key::text, 24) IN (SELECT left(key::text, 24) FROM running))
      RETURNING key
    )
    SELECT (SELECT count(*) FROM deleted), count(*) - (SELECT count(*) FROM deleted)
    FROM %1$s.idempotency_keys
    WHERE principal_id = $1 AND key = ANY ($2)$query$,
    home, is_unfinished, is_held, own_takeover_after, is_redirect)
  INTO erased, kept
  USING principal, coalesce(all_keys, part_keys), part_requests, part_keys, moment,
    moment - silent_since;
END
$$;

