-- Adds the tables and privileges that are missing. The setting idempotency_migrate.changes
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
  EXECUTE format('SELECT %s.idempotency_install_new_routines($1, $2)', home)
  USING home::regnamespace, ARRAY(
    SELECT name
    FROM json_to_recordset(current_setting('idempotency_migrate.before')::json)
      AS before (name name, is_ours boolean)
    WHERE is_ours AND NOT current_setting('idempotency_migrate.renew')::boolean);
  EXECUTE format('SELECT string_agg(change, $1) FROM %s.idempotency_install() AS change', home)
  INTO added
  USING E'\n';
  PERFORM set_config('idempotency_migrate.changes', concat_ws(E'\n',
    replaced, nullif(current_setting('idempotency_migrate.changes', true), ''), added), true);
END
$$;
