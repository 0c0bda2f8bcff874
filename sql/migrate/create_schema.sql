-- Creates the schema of a new installation.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
BEGIN
  -- Such a name would end a string in the functions. The server has this rule for extensions.
  IF (parse_ident(home))[1] ~ E'["$''\\\\]' THEN
    RAISE invalid_name USING MESSAGE = format('pg_idempotency cannot use the schema %s', home),
      HINT = 'Choose a name without quotes, dollar signs and backslashes.';
  END IF;
  -- IF NOT EXISTS would need the privilege to create it in any case.
  IF to_regnamespace(home) IS NULL THEN
    EXECUTE format('CREATE SCHEMA %s', home);
  END IF;
END
$$;
