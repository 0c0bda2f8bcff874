-- From version 1.10 to 1.11. The released functions keep their names, arguments, results, owners,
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
        WHEN cron_database = current_database() THEN
          'As a superuser, run: CREATE EXTENSION pg_cron; A login that dumps this database then '
          'needs BYPASSRLS. Call this function again as a restricted member of idempotency_worker.'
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_revoke(new_table regclass)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  role text;
BEGIN
  FOR role IN
    SELECT DISTINCT coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC')
    FROM pg_class, aclexplode(relacl)
    WHERE oid = new_table AND grantee <> relowner
  LOOP
    EXECUTE format('REVOKE TRIGGER, REFERENCES ON %s FROM %s', new_table, role);
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_revoke IS
'Internal: revokes TRIGGER and REFERENCES on a new table from all roles but its owner.';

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
  revoke_defaults text := format('SELECT %s.idempotency_install_revoke($1)', home);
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
    EXECUTE revoke_defaults USING principals::regclass;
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
  EXECUTE revoke_defaults USING keys::regclass;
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

COMMENT ON FUNCTION @extschema@.idempotency_release_case IS
'Calls `idempotency_release` if the key is still the open case with this `created_at`, and returns '
'whether it did. So it is safe to repeat. Example: see client/docs/production.md.';

COMMENT ON FUNCTION @extschema@.idempotency_resolve_case IS
'Calls `idempotency_resolve` if the key is still the open case with this `created_at`, and returns '
'whether it did. So it is safe to repeat. Example: see client/docs/production.md.';

COMMENT ON FUNCTION @extschema@.idempotency_reopen_case IS
'Takes back a wrong resolve, so that you can settle the case again. Returns false for a key that '
'no operator has resolved. Example: see client/docs/production.md.';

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
  table_bytes_to_read constant integer := 64 * 1024 * 1024;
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
  table_bytes numeric;
  source text := keys;
  caveat text := 'only these responses were read, and a secret can look like any other value';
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

  -- Of a large table we search the keys that expire last, which are usually the latest. Random
  -- pages add the routes with a shorter ttl. Both queries below have to see the same pages.
  SELECT sum(pg_relation_size(oid)) INTO table_bytes
  FROM pg_class
  WHERE oid = keys OR oid IN (SELECT relid FROM pg_partition_tree(keys));
  IF table_bytes > table_bytes_to_read THEN
    source := format($query$(
      WITH last AS (SELECT %2$s FROM %1$s ORDER BY expires_at DESC LIMIT $1)
      TABLE last
      UNION ALL
      SELECT %2$s FROM %1$s TABLESAMPLE SYSTEM (%3$s) REPEATABLE (%4$s)
      WHERE expires_at < (SELECT min(expires_at) FROM last)) AS sampled$query$,
      keys,
      'principal_id, key, action, state, response_status, response_body, created_at, expires_at',
      100.0 * table_bytes_to_read / table_bytes, random());
    caveat := caveat
      || '; the table is large, so only random pages and the keys that expire last were searched';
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
      ) AS recent$query$, has_response, source, can_hold_secret)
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
    LIMIT $4$query$, has_response, source, can_hold_secret)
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
  RETURN QUERY SELECT NULL, caveat, read;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_end_attempt(
  keys regclass, claim jsonb, response jsonb, kind text, can_be_stored boolean, has_mark boolean)
RETURNS text
LANGUAGE sql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
RETURN CASE
  -- The usual end: a success after a write is stored, whatever else the library reports.
  WHEN has_mark AND can_be_stored AND kind IN ('success', 'page') THEN 'store'
  ELSE @extschema@.idempotency_apply_end(keys, claim, response, @extschema@.idempotency_decide_end(
    CASE
      WHEN has_mark THEN 'marked'
      WHEN NOT has_mark THEN 'unmarked'
      ELSE @extschema@.idempotency_find_key(keys, claim)
    END,
    claim, response, kind, can_be_stored))
END;

COMMENT ON FUNCTION @extschema@.idempotency_begin(
  uuid, uuid, text, bytea, interval, timestamptz) IS
'Claims a key for this transaction. `outcome` is `started` (run the operation, then call '
'`idempotency_complete`), `replay` (send the stored response), `reuse` (the key belongs to '
'another request) or `in_progress`. `at` replaces PostgreSQL''s clock: it becomes `created_at`, '
'and decides whether a stored key has expired. Start a test''s clock at the present, not in the '
'past. The cleanup keeps PostgreSQL''s clock, so a key that is already expired by that clock when '
'its response is stored gets its whole `ttl` again. Example: see README.md.';

COMMENT ON FUNCTION @extschema@.idempotency_save_final(
  uuid, uuid, text, bytea, integer, jsonb, uuid, interval, timestamptz) IS
'Stores a final error after you rolled back the whole transaction. Send the response that the '
'function returns, because another request with the key may have been faster. `at` is the time, '
'as in `idempotency_begin`. Example: see README.md.';

COMMENT ON FUNCTION @extschema@.idempotency_begin_request(
  uuid, text, text, bytea, text, text, interval, timestamptz) IS
'Begins an HTTP request. `key` is the `Idempotency-Key` header. If `status` is null, run the '
'operation, then call `idempotency_end_request`. Otherwise send the returned response. If an '
'error''s detail is a JSON object, roll back and send the response in it. `at` is the time, as '
'in `idempotency_begin`. Example: see client/examples/story.sql.';

COMMENT ON FUNCTION @extschema@.idempotency_find_request(
  uuid, text, bytea, text, text, timestamptz) IS
'Looks a key up like `idempotency_begin_request`, but neither claims nor waits, so it works on a '
'standby. A null `status` means that no response is committed: the request is unknown or still '
'running. Without `request_sha256`, any request with the key matches. `at` replaces '
'PostgreSQL''s clock in deciding whether the key has expired. '
'Example: SELECT status, body FROM idempotency_find_request(idempotency_key(''partner''), '
'''01890a5d-ac96-7b7c-8f89-37c3d0a6c001'');';

COMMENT ON FUNCTION @extschema@.idempotency_stored_secrets IS
'Lists the actions whose stored responses seem to hold a secret, with the reasons and never the '
'secret. It reads ten responses per action among the latest `sample` keys with a body or a token, '
'and at most 1,000. Above 64 MB, it searches only random pages of the table and the keys that '
'expire last. The last row has no action, and says how many it has read. Its caller needs no '
'privilege on the table. Example: SELECT action, reason FROM idempotency_stored_secrets();';


GRANT EXECUTE ON FUNCTION @extschema@.idempotency_install_revoke TO PUBLIC;
