-- Runs before the table of keys is dropped, and raises an error unless we have created that table.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  keys regclass := home || '.idempotency_keys';
BEGIN
  IF coalesce(obj_description(keys, 'pg_class'), '') NOT LIKE '% the functions of pg_idempotency.'
  THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('pg_idempotency has not created the table %s', keys),
      DETAIL = 'It lacks the comment of the migration.',
      HINT = 'Check whether your application needs its rows. If not, drop the table yourself.';
  END IF;
END
$$;
