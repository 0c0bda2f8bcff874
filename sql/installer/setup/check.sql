-- Step 1 of setup: refuses an installation that would be unsafe, or would ignore the application's
-- users. It changes nothing. It uses these settings, whose names begin with idempotency_migrate:
--
--   services        input: the roles of the services, one per line
--   chosen_schema   input: the schema that the operator has asked for, or an empty string
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  installed text := current_setting('idempotency_migrate.installed');
  services name[] := string_to_array(current_setting('idempotency_migrate.services'), E'\n');
  keys regclass := to_regclass(home || '.idempotency_keys');
  -- An ordinary role that owns the keys can be the service itself.
  has_service boolean := EXISTS (
    SELECT FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
    LEFT JOIN pg_roles AS r ON r.oid = grantee
    WHERE pg_class.oid = keys AND privilege_type = 'INSERT' AND rolsuper IS NOT TRUE
    AND grantee::regrole::text NOT IN ('idempotency_owner', 'pg_database_owner'));
  missing name := (
    SELECT min(s) FROM unnest(services) AS s WHERE to_regrole(quote_ident(s)) IS NULL);
  owner regrole;
BEGIN
  IF missing IS NOT NULL THEN
    RAISE undefined_object USING MESSAGE = format('the role %I does not exist', missing),
      HINT = 'Create the login of your service first: see docs/install.md#create-a-database.';
  ELSIF NOT has_service AND services = '{}' THEN
    RAISE invalid_parameter_value USING MESSAGE = 'no service has access to this database yet',
      HINT = 'Name the login of your service with --service.';
  END IF;

  IF keys IS NULL AND to_regclass('public.principals') IS NOT NULL
    AND current_setting('idempotency_migrate.chosen_schema') = ''
  THEN
    RAISE duplicate_table USING MESSAGE = 'this database has a table public.principals',
      DETAIL = 'With --schema public, each key belongs to a row of that table, and is deleted with '
        'it. With --schema idempotency, we keep our own list of users, which begins empty.',
      HINT = 'Pass one of the two options. See man pg_idempotency, section CHOOSING THE SCHEMA.';
  END IF;

  -- The installer calls what it finds in our schema. So whoever can replace those objects must
  -- have the caller's privileges already.
  SELECT holder INTO owner
  FROM (
    SELECT relowner FROM pg_class WHERE oid = keys AND installed <> 'extension'
    AND relowner::regrole::text <> 'idempotency_owner'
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

  -- An update from 1.x keeps the access of these roles, and need not ask about the others.
  IF services <> '{}' THEN
    PERFORM set_config('idempotency_migrate.keep', (
      coalesce(nullif(current_setting('idempotency_migrate.keep', true), ''), '{}')::text[]
        || ARRAY(SELECT quote_ident(unnest(services))))::text, true);
  END IF;
END
$$;
