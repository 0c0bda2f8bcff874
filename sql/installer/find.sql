-- Finds the installation, wherever it is. The other files of this folder run after it, in the same
-- transaction. They are plain SQL, and migrations/installation.sh puts them together.
--
-- The files pass values in settings of the transaction, whose names begin with idempotency_migrate:
--   new_schema    where a new installation goes; empty for the first schema of the search path
--   home          the schema of the installation, quoted
--   installed     its kind: extension, portable or none
--   search_path   the search path of the caller
--   table_path    the same without pg_catalog, which PostgreSQL then searches first
DO $$
DECLARE
  search_path pg_catalog.text := pg_catalog.current_setting('search_path');
  visible pg_catalog.name[] := pg_catalog.current_schemas(false);
  new_schema pg_catalog.text := pg_catalog.current_setting('idempotency_migrate.new_schema');
  home pg_catalog.text;
  installed pg_catalog.text;
BEGIN
  -- With the caller's search path, somebody else's function could run with the caller's privileges.
  SET LOCAL search_path = pg_catalog, pg_temp;

  SELECT quote_ident(nspname), kind INTO home, installed
  FROM (
    -- A hardened database hides pg_extension, so we ask which schema the extension depends on.
    SELECT 1, 'extension', refobjid
    FROM pg_depend
    WHERE classid = 'pg_extension'::regclass AND refclassid = 'pg_namespace'::regclass
    AND (pg_identify_object(classid, objid, 0)).identity = 'pg_idempotency'
    UNION ALL
    -- We recognize the SQL-only installation by one of its functions together with one of its
    -- types, because an application will hardly use both names. We accept either of two functions
    -- and either of two types, so that we also find an installation that has lost an object.
    SELECT 2, 'portable', pronamespace
    FROM pg_proc
    JOIN pg_type ON typnamespace = pronamespace
    WHERE proname IN ('idempotency_check_completed', 'idempotency_objects')
    AND typname IN ('idempotency_begin_result', 'idempotency_end_result')
    UNION ALL
    -- The table of keys is there, but its functions are gone.
    SELECT 3, 'none', relnamespace
    FROM pg_class
    WHERE relname = 'idempotency_keys'
    AND obj_description(oid, 'pg_class') LIKE '% the functions of pg_idempotency.'
    UNION ALL
    -- There is only the table "principals", because only our migration 00001 has run. We install in
    -- the schema of that table, unless the caller has chosen a schema.
    SELECT 4, 'none', relnamespace
    FROM pg_class
    WHERE relname = 'principals' AND new_schema = ''
    AND (obj_description(oid, 'pg_class') LIKE 'Who sends requests; idempotency keys %'
      OR oid IN (SELECT conrelid FROM pg_constraint WHERE conname = 'made_by_pg_idempotency'))
  ) AS found (rank, kind, schema)
  JOIN pg_namespace AS n ON n.oid = schema
  ORDER BY rank, array_position(new_schema::name || visible, nspname), nspname
  LIMIT 1;

  home := coalesce(home, quote_ident(coalesce(nullif(new_schema, ''), visible[1], 'public')));
  PERFORM set_config('idempotency_migrate.home', home, true),
    set_config('idempotency_migrate.installed', coalesce(installed, 'none'), true),
    set_config('idempotency_migrate.search_path', search_path, true),
    set_config('idempotency_migrate.table_path', array_to_string(ARRAY(
      SELECT quote_ident(unnest(array_remove(visible, 'pg_catalog')))), ', '), true);
END
$$;
