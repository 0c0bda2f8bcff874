-- Creates the schema of a new installation.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
BEGIN
  -- A quote, a dollar sign or a backslash in the schema's name could end a string in our functions.
  -- PostgreSQL has the same rule for the schemas of extensions.
  IF (parse_ident(home))[1] ~ E'["$''\\\\]' THEN
    RAISE invalid_name USING MESSAGE = format('pg_idempotency cannot use the schema %s', home),
      HINT = 'Choose a name without quotes, dollar signs and backslashes.';
  END IF;
  -- IF NOT EXISTS would need the privilege to create the schema even if the schema exists.
  IF to_regnamespace(home) IS NULL THEN
    EXECUTE format('CREATE SCHEMA %s', home);
  END IF;
END
$$;
