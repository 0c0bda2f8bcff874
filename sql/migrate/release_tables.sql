-- Runs before the table of keys is dropped. We drop only a table that we have created.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  keys regclass := home || '.idempotency_keys';
  principals regclass := to_regclass(home || '.principals');
BEGIN
  IF coalesce(obj_description(keys, 'pg_class'), '') NOT LIKE '% the functions of pg_idempotency.'
  THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('pg_idempotency has not created the table %s', keys),
      DETAIL = 'It lacks the comment of the migration.',
      HINT = format('If you are sure, run: DROP TABLE %s;', keys);
  END IF;
  -- This privilege would keep the role alive.
  IF obj_description(principals, 'pg_class') LIKE 'Who sends requests; idempotency keys %'
    AND to_regrole('idempotency_app') IS NOT NULL
  THEN
    EXECUTE format('REVOKE INSERT ON %s FROM idempotency_app', principals);
  END IF;
END
$$;
