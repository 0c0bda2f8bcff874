-- Step 5 of setup, in the application's database: adds an expired key for the job to delete. It
-- prints the statement that deletes this key and the one that deletes its principal, as JSON. It
-- prints nothing if the key cannot be added safely, or if the application would notice it.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  as_owner text := current_setting('idempotency_migrate.as_owner');
  keys regclass := home || '.idempotency_keys';
  owner oid := (SELECT relowner FROM pg_class WHERE oid = keys);
  key_tables oid[] := keys::oid || ARRAY(SELECT relid::oid FROM pg_partition_tree(keys));
  -- The tables in which a new or a deleted row has effects that are not ours.
  watched oid[] := ARRAY(
    SELECT tgrelid FROM pg_trigger
    WHERE NOT tgisinternal AND tgname <> 'idempotency_check_completed'
    UNION ALL
    SELECT ev_class FROM pg_rewrite
    UNION ALL
    SELECT confrelid FROM pg_constraint WHERE contype = 'f' AND conrelid <> ALL (key_tables));
  -- With partitions, the time in this key selects the default one, where the cleanup never waits.
  key uuid := overlay(gen_random_uuid()::text PLACING 'ffffffff-ffff' FROM 1);
  -- It is always the same, so the next run also deletes the principal that a killed one has left.
  principal uuid := md5('pg_idempotency setup');
  choose_principal text := format('SELECT %L::uuid', principal);
  principals regclass;
  id name;
  expiry text;
  delete_principal text;
  added bigint;
BEGIN
  SET LOCAL idempotency_migrate.test_key = '';
  IF as_owner = '' OR key_tables && watched THEN
    RETURN;
  END IF;

  SELECT confrelid, attname INTO principals, id
  FROM pg_constraint
  JOIN pg_attribute ON (attrelid, attnum) = (confrelid, confkey[1])
  WHERE conrelid = keys AND contype = 'f' AND conparentid = 0;
  IF principals <> ALL (watched) AND EXISTS (
    SELECT FROM pg_constraint
    JOIN pg_class AS c ON c.oid = conrelid
    WHERE conrelid = principals AND conname = 'made_by_pg_idempotency'
    AND relnatts = 1 AND relowner = owner)
  THEN
    EXECUTE format(as_owner, format(
      'INSERT INTO %s VALUES (%L) ON CONFLICT DO NOTHING RETURNING 1', principals, principal));
    delete_principal := format(
      'DELETE FROM %1$s WHERE %2$I = %3$L '
      'AND NOT EXISTS (SELECT FROM %4$s WHERE principal_id = %3$L) RETURNING 1',
      principals, id, principal, keys);
  ELSIF principals IS NOT NULL THEN
    -- A row of the application's table may be an account, so we borrow one and add none.
    choose_principal := CASE WHEN has_table_privilege(owner, principals, 'SELECT')
      THEN format('SELECT %I FROM %s LIMIT 1', id, principals)
      ELSE format('SELECT principal_id FROM %s LIMIT 1', keys) END;
  END IF;

  -- The cleanup spares a key for as long as a retry may wait for it.
  EXECUTE format($expiry$
    SELECT to_json(now() - %s.idempotency_setting('wait_timeout'::text)::interval
      - interval '2 minutes') #>> '{}'$expiry$, home)
  INTO expiry;
  EXECUTE format(as_owner, format($insert$
    INSERT INTO %s (principal_id, key, action, request_sha256, state, response_status, expires_at)
    SELECT id, %L, 'setup', sha256(''), 'completed', 204, %L FROM (%s) AS chosen (id)
    RETURNING 1$insert$, keys, key, expiry, choose_principal))
  INTO added;
  IF added = 1 THEN
    PERFORM set_config('idempotency_migrate.test_key', jsonb_build_object(
      'delete_key',
      format('DELETE FROM %s WHERE expires_at = %L AND key = %L RETURNING 1', keys, expiry, key),
      'delete_principal', delete_principal)::text, true);
  END IF;
EXCEPTION WHEN insufficient_privilege OR integrity_constraint_violation THEN
  SET LOCAL idempotency_migrate.test_key = '';
END
$$;
SELECT current_setting('idempotency_migrate.test_key');
