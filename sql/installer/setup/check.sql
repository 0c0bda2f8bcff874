-- Step 1 of setup: refuses an installation that would be unsafe, or would ignore the application's
-- users. It changes nothing. It uses these settings, whose names begin with idempotency_migrate:
--
--   services        input: the roles of the services, one per line
--   chosen_schema   input: the schema that the operator has asked for, or an empty string
--   cleaner         input: the restricted role that a superuser gives to the job
--   wants_job       input: whether the cleanup will be scheduled
--   lacks_grants    output: whether this is a new installation, or was restored without privileges
--   renew           output: whether such a restore has opened the SQL-only functions to PUBLIC
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  installed text := current_setting('idempotency_migrate.installed');
  services name[] := string_to_array(current_setting('idempotency_migrate.services'), E'\n');
  keys regclass := to_regclass(home || '.idempotency_keys');
  lacks_grants boolean :=
    has_table_privilege(to_regrole('idempotency_app'), keys, 'SELECT') IS NOT TRUE;
  missing name := (
    SELECT min(s) FROM unnest(services) AS s WHERE to_regrole(quote_ident(s)) IS NULL);
  owner regrole;
BEGIN
  IF missing IS NOT NULL THEN
    RAISE undefined_object USING MESSAGE = format('the role %I does not exist', missing),
      HINT = 'Create the login of your service first: see docs/setup.md#create-a-database.';
  ELSIF lacks_grants AND services = '{}' THEN
    RAISE invalid_parameter_value USING MESSAGE = 'no service has access to this database yet',
      HINT = 'Name the login of your service with --service.';
  END IF;

  IF keys IS NULL AND to_regclass('public.principals') IS NOT NULL
    AND current_setting('idempotency_migrate.chosen_schema') = ''
  THEN
    RAISE duplicate_table USING MESSAGE = 'this database has a table public.principals',
      DETAIL = 'With --schema public, each key belongs to a row of that table, and is deleted with '
        'it. With --schema idempotency, we keep our own list of users, which begins empty.',
      HINT = 'Pass one of the two options. See docs/setup.md#install.';
  END IF;

  -- The installer calls what it finds in our schema. So whoever can replace those objects must
  -- have the caller's privileges already.
  SELECT holder INTO owner
  FROM (
    SELECT relowner FROM pg_class WHERE oid = keys AND installed <> 'extension'
    UNION ALL
    SELECT typowner FROM pg_type
    WHERE oid = to_regtype(home || '.idempotency_begin_result') AND installed = 'portable'
  ) AS object (holder)
  WHERE NOT pg_has_role(holder, CURRENT_USER, 'MEMBER') OR NOT pg_has_role(holder, 'USAGE');
  IF owner IS NOT NULL THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('the installation in the schema %s belongs to the role %s', home, owner),
      DETAIL = 'An update by another role would run code that this owner can replace.',
      HINT = format('Connect as %s.', owner);
  END IF;

  SELECT holder INTO owner
  FROM pg_namespace AS n
  JOIN pg_database ON datname = current_database()
  CROSS JOIN coalesce(nullif(nspowner, 'pg_database_owner'::regrole), datdba) AS holder
  WHERE n.oid = to_regnamespace(home) AND NOT pg_has_role(holder, CURRENT_USER, 'MEMBER');
  IF installed = 'none' AND owner IS NOT NULL THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('the schema %s belongs to the role %s', home, owner),
      DETAIL = 'That role could get its own code run with your privileges.',
      HINT = 'Choose a new schema with --schema, or take this one over first: see '
        'docs/upgrading.md#security-notice.';
  END IF;

  PERFORM set_config('idempotency_migrate.lacks_grants', lacks_grants::text, true),
    set_config('idempotency_migrate.renew', EXISTS (
      SELECT FROM pg_proc
      WHERE oid = to_regprocedure(home || '.idempotency_cleanup(integer)')
      AND installed = 'portable' AND proacl IS NULL)::text, true);
END
$$;

-- Our group roles belong to the whole server, so only CONNECT separates its databases. We refuse if
-- a new member could enter another database, or a member from elsewhere could enter this one.
DO $$
DECLARE
  services name[] := string_to_array(current_setting('idempotency_migrate.services'), E'\n');
  cleaner name := current_setting('idempotency_migrate.cleaner');
  app regrole := to_regrole('idempotency_app');
  worker regrole := to_regrole('idempotency_worker');
  openings text;
BEGIN
  WITH other AS (
    SELECT datname
    FROM pg_database
    WHERE datallowconn AND datname <> current_database() AND oid IN (
      SELECT dbid FROM pg_shdepend
      WHERE classid = 'pg_class'::regclass AND refobjid = app AND deptype = 'a')
  ), login AS (
    SELECT rolname,
      EXISTS (SELECT FROM unnest(services) AS s WHERE pg_has_role(oid, s, 'MEMBER')) AS is_service,
      pg_has_role(oid, app, 'MEMBER') OR pg_has_role(oid, worker, 'MEMBER') AS is_member
    FROM pg_roles
    WHERE rolcanlogin AND EXISTS (TABLE other)
  ), opening (rolname, datname) AS (
    SELECT rolname, datname
    FROM login, other
    WHERE is_service AND NOT is_member AND has_database_privilege(rolname, datname, 'CONNECT')
    UNION ALL
    SELECT cleaner, datname
    FROM other
    WHERE current_setting('idempotency_migrate.wants_job')::boolean
    AND current_setting('is_superuser')::boolean
    AND to_regrole(quote_ident(cleaner)) IS NULL
    AND has_database_privilege('public', datname, 'CONNECT')
    UNION ALL
    SELECT rolname, current_database()
    FROM login
    WHERE current_setting('idempotency_migrate.lacks_grants')::boolean
    AND is_member AND NOT is_service AND rolname <> cleaner
    AND has_database_privilege(rolname, current_database(), 'CONNECT')
    -- These logins can read the responses with or without our group roles.
    AND NOT pg_has_role(rolname, CURRENT_USER, 'MEMBER')
    AND NOT pg_has_role(rolname, 'pg_database_owner', 'MEMBER')
    AND NOT pg_has_role(rolname, 'pg_read_all_data', 'MEMBER')
  )
  SELECT string_agg(format('%I could read the responses in the database %I.', rolname, datname),
    E'\n' ORDER BY datname, rolname)
  INTO openings
  FROM opening;
  IF openings IS NOT NULL THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'another database on this server has pg_idempotency, and the two are not separated',
      DETAIL = openings,
      HINT = 'In each database named here, grant CONNECT to the logins that need it, and revoke it '
        'from PUBLIC and from the others: see docs/setup.md#install. If they may read those '
        'responses, make the grants yourself: see docs/operating.md#by-hand.';
  END IF;
END
$$;
