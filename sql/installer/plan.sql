-- Decides whether the functions have to be replaced. There are two kinds of installation:
-- extension, and portable (SQL-only). This file uses these settings, whose names begin with
-- idempotency_migrate:
--
--   wanted    input: the kind to install, or "any" for the extension if the caller can create it
--             output: the kind that this database will have
--   switch    input: whether an existing installation of the other kind changes to the wanted kind
--   version   input: the version of the functions that this SQL brings
--   portable  input: the SQL of the SQL-only installation
--   build     output: a hash of that SQL, and the schema, which tell one build from another
--   renew     output: whether a restore without privileges has opened the functions to PUBLIC
--   replace   output: whether to replace the functions
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  installed text := current_setting('idempotency_migrate.installed');
  wanted text := current_setting('idempotency_migrate.wanted');
  our_version text := current_setting('idempotency_migrate.version');
  -- The functions have the schema's name in their text, so a renamed schema needs an update too.
  build text := format('%s in %s', encode(
    sha256(convert_to(current_setting('idempotency_migrate.portable'), 'UTF8')), 'hex'), home);
  -- This is null for an installation that is too old to record its version. The test below then
  -- rightly treats it as not newer than our_version.
  installed_version text := (
    SELECT conname
    FROM pg_constraint
    WHERE contypid = to_regtype(home || '.idempotency_installed_version'));
  list regprocedure := to_regprocedure(home || '.idempotency_objects()');
  renew boolean := installed = 'portable' AND EXISTS (
    SELECT FROM pg_proc
    WHERE oid = to_regprocedure(home || '.idempotency_cleanup(integer)') AND proacl IS NULL);
  stranger regrole;
  is_current boolean;
BEGIN
  IF installed <> 'none' AND NOT current_setting('idempotency_migrate.switch')::boolean THEN
    wanted := installed;
  ELSIF wanted = 'any' THEN
    wanted := 'portable';
    -- The only way to learn whether a managed server lets this role create the extension is to try.
    IF EXISTS (
      SELECT FROM pg_available_extensions
      WHERE name = 'pg_idempotency'
      AND string_to_array(default_version, '.')::integer[]
        >= string_to_array(our_version, '.')::integer[])
    THEN
      BEGIN
        EXECUTE format('CREATE EXTENSION pg_idempotency SCHEMA %s', home);
        RAISE SQLSTATE 'IK000'; -- rolls CREATE EXTENSION back
      EXCEPTION WHEN SQLSTATE 'IK000' OR insufficient_privilege OR undefined_file THEN
        -- A library that does not load is no reason for the other kind: create_extension.sql
        -- reports it. A superuser lacks a privilege only if the server cannot read that file.
        IF SQLSTATE <> '42501' OR current_setting('is_superuser')::boolean THEN
          wanted := 'extension';
        END IF;
      END;
    END IF;
  END IF;

  -- With Citus we refuse a new SQL-only installation. An existing one still gets its updates, with
  -- a warning.
  IF wanted = 'portable' AND installed <> 'portable'
    AND to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL
  THEN
    RAISE feature_not_supported USING
      MESSAGE = 'Citus needs the extension pg_idempotency',
      DETAIL = 'Citus cannot distribute the keys of the SQL-only installation, so a retry could '
        'repeat a write on a worker.',
      HINT = 'Install the files of the extension on every node. Then run as a superuser: '
        'migrations/migrate up CONNINFO, and migrations/migrate up CONNINFO migrations/citus. '
        'The folder migrations is in the sources of pg_idempotency, and in /usr/share/idempotency '
        'with idempotency-tools.';
  END IF;

  -- An update calls the functions that it finds, and the owner of the schema can replace them.
  IF installed = 'portable' AND wanted = 'portable' AND current_setting('is_superuser')::boolean
  THEN
    SELECT owner INTO stranger
    FROM json_to_recordset(current_setting('idempotency_migrate.before')::json)
      AS before (oid oid, owner oid, is_ours boolean)
    LEFT JOIN pg_proc AS p USING (oid)
    WHERE (is_ours OR oid = list)
    AND (prosecdef AND owner = to_regrole('idempotency_owner')) IS NOT TRUE
    AND (SELECT NOT bool_or(pg_has_role(owner, r.oid, 'MEMBER')) FROM pg_roles AS r WHERE rolsuper);
  END IF;
  IF stranger IS NOT NULL THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('the installation in the schema %s belongs to the role %s', home, stranger),
      DETAIL = 'An update by a superuser would run code that this owner can replace.',
      HINT = format('Connect as %s.', stranger);
  END IF;

  IF installed <> wanted THEN
    is_current := false;
  ELSIF installed = 'extension' THEN
    is_current := true; -- create_extension.sql updates it in place
  ELSIF string_to_array(installed_version, '.')::integer[]
    > string_to_array(our_version, '.')::integer[]
  THEN
    -- Each service brings a copy of this SQL, and an older copy must not downgrade the functions.
    RAISE NOTICE 'the functions have version %, which is newer, so they stay', installed_version;
    is_current := true;
  ELSE
    is_current := list IS NOT NULL AND NOT current_setting('idempotency_migrate.lost')::boolean
      AND NOT renew
      AND substring(obj_description(to_regprocedure(home || '.idempotency_version()'), 'pg_proc')
          FROM 'Installed build: (.*)')
        IS NOT DISTINCT FROM build
      -- idempotency_delete_expired should belong to the owner of the table of keys. If it does not,
      -- we replace the functions, which corrects the owner. That works only if the caller has the
      -- privileges of the table's owner, and may drop the function.
      AND NOT EXISTS (
        SELECT FROM pg_class AS c, pg_proc AS p
        JOIN pg_namespace AS n ON n.oid = pronamespace
        WHERE p.oid = to_regprocedure(home || '.idempotency_delete_expired(integer)')
        AND c.oid = to_regclass(home || '.idempotency_keys')
        AND proowner <> relowner
        AND (pg_has_role(proowner, 'USAGE') OR pg_has_role(nspowner, 'USAGE'))
        AND pg_has_role(relowner, 'USAGE'));
  END IF;

  PERFORM set_config('idempotency_migrate.wanted', wanted, true),
    set_config('idempotency_migrate.build', build, true),
    set_config('idempotency_migrate.renew', renew::text, true),
    set_config('idempotency_migrate.replace', (NOT is_current)::text, true);
END
$$;
