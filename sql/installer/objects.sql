-- Finds the functions, types, views and triggers that are ours, with their owners and privileges.
-- The name is not enough, because an application's objects may begin with idempotency_ too. The
-- results go into these settings, whose names begin with idempotency_migrate:
--
--   catalog   a query for all objects in the schema $1 that begin with idempotency_, ours or not.
--             The xmin of an object changes when it is redefined.
--   before    the rows of that query before we change anything, as JSON, each with is_ours
--   lost      whether an object of the SQL-only installation is missing
SET LOCAL idempotency_migrate.catalog = $$
  SELECT oid, xmin::text, kind, name, object, replace(object, $1 || '.', '') AS signature,
    owner, acl
  FROM (
    SELECT oid, xmin, 'ROUTINE', proname, oid::regprocedure::text, proowner,
      coalesce(proacl, acldefault('f', proowner)), pronamespace
    FROM pg_proc
    UNION ALL
    SELECT oid, xmin, 'VIEW', relname, oid::regclass::text, relowner,
      coalesce(relacl, acldefault('r', relowner)), relnamespace
    FROM pg_class
    WHERE relkind = 'v'
    UNION ALL
    SELECT t.oid, t.xmin, 'TYPE', typname, t.oid::regtype::text, typowner, NULL, typnamespace
    FROM pg_type AS t
    LEFT JOIN pg_class AS c ON c.oid = typrelid
    WHERE coalesce(relkind, 'c') = 'c'
    UNION ALL
    SELECT t.oid, t.xmin, 'TRIGGER', tgname, format('%I ON %s', tgname, tgrelid::regclass), NULL,
      NULL, relnamespace
    FROM pg_trigger AS t
    JOIN pg_class AS c ON c.oid = tgrelid
  ) AS objects (oid, xmin, kind, name, object, owner, acl, schema)
  WHERE schema = to_regnamespace($1) AND starts_with(name, 'idempotency_')
$$;

DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  is_portable boolean := current_setting('idempotency_migrate.installed') = 'portable';
  -- The function idempotency_objects lists the objects of the SQL-only installation. We read the
  -- list from that function's source, so that none of its code runs.
  listed text[] := (
    SELECT string_to_array(split_part(prosrc, '''', 2), E'\n')
    FROM pg_proc
    WHERE oid = to_regprocedure(home || '.idempotency_objects()'));
  released text[] := string_to_array(current_setting('idempotency_migrate.released'), E'\n');
  before json;
  lost boolean;
BEGIN
  EXECUTE format($query$
    SELECT coalesce(json_agg(objects), '[]'), NOT coalesce(array_agg(signature) @> $2, false)
    FROM (
      SELECT *, signature = ANY ($2) OR oid IN (
        SELECT objid
        FROM pg_depend
        WHERE deptype = 'e'
        AND (pg_identify_object(refclassid, refobjid, 0)).identity = 'pg_idempotency') AS is_ours
      FROM (%s) AS catalog
    ) AS objects$query$, current_setting('idempotency_migrate.catalog'))
  INTO before, lost
  USING home, CASE WHEN is_portable THEN coalesce(listed, released) ELSE '{}' END;

  PERFORM set_config('idempotency_migrate.before', before::text, true),
    set_config('idempotency_migrate.lost', lost::text, true);
END
$$;
