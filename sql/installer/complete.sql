-- Adds the tables, roles and privileges that are missing. The setting idempotency_migrate.changes
-- gets a line for each addition, and for replaced functions, so that migrate can print them.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  replaced text;
  added text;
BEGIN
  IF current_setting('idempotency_migrate.replace')::boolean THEN
    replaced := 'replaced the functions with those of the ' ||
      CASE current_setting('idempotency_migrate.wanted')
        WHEN 'extension' THEN 'extension'
        ELSE 'SQL-only installation'
      END;
  END IF;
  EXECUTE format('SELECT string_agg(change, $1) FROM %s.idempotency_install() AS change', home)
  INTO added
  USING E'\n';
  -- A handler may switch to any role, which then calls idempotency_mark. This grant comes last, so
  -- that our group roles have got their own, and keep working if somebody revokes this one.
  IF current_setting('idempotency_migrate.made_schema')::boolean THEN
    EXECUTE format('GRANT USAGE ON SCHEMA %s TO PUBLIC', home);
  END IF;
  PERFORM set_config('idempotency_migrate.changes', concat_ws(E'\n',
    replaced, nullif(current_setting('idempotency_migrate.changes', true), ''), added), true);
END
$$;
