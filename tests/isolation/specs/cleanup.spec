# Cleanup beside requests, other cleanups and deleted principals. It deletes three expired keys in the order 1, 2, 3; at key 2 a trigger holds it,
# in the middle of its batch, until the gate opens. start and finish are those of tests/regress/helpers.sql.
setup
{
  INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at)
  SELECT '00000000-0000-7000-8000-000000000001', key(n), CASE n WHEN 2 THEN 'gate' ELSE 'orders.create' END, sha256('x'), now() - interval '1 hour' + n * interval '1 minute'
  FROM generate_series(1, 3) AS n;
  -- In make installcheck, the last regress test has given the table to a superuser, whose triggers the cleanup refuses.
  DO $$
  BEGIN
    IF (SELECT rolsuper FROM pg_class JOIN pg_roles ON pg_roles.oid = relowner WHERE pg_class.oid = 'idempotency_keys'::regclass) THEN
      ALTER TABLE idempotency_keys OWNER TO pg_database_owner;
    END IF;
  END
  $$;
  CREATE FUNCTION stop_at_gate() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$
  BEGIN
    PERFORM pg_advisory_xact_lock_shared(7);
    RETURN OLD;
  END
  $$;
  CREATE TRIGGER gate BEFORE DELETE ON idempotency_keys FOR EACH ROW WHEN (OLD.action = 'gate') EXECUTE FUNCTION stop_at_gate();
  CREATE PROCEDURE wait_for_the_end_of_cleanups() LANGUAGE plpgsql AS $$
  BEGIN
    WHILE NOT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'CALL idempotency_cleanup%' AND state = 'idle')
       OR EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'CALL idempotency_cleanup%' AND state = 'active') LOOP
      PERFORM pg_sleep(0.01), pg_stat_clear_snapshot();
    END LOOP;
  END
  $$;
}
teardown
{
  DROP TRIGGER gate ON idempotency_keys;
  DROP FUNCTION stop_at_gate;
  DROP PROCEDURE wait_for_the_end_of_cleanups;
  DELETE FROM idempotency_keys;
  INSERT INTO principals (id) VALUES ('00000000-0000-7000-8000-000000000001') ON CONFLICT DO NOTHING;
}

session request
step start_1          { BEGIN; SELECT start(1); }
step start_2          { BEGIN; SELECT start(2); }
step start_3          { BEGIN; SELECT start(3); }
step start_2_too      { SELECT start(2); }
step finish_1         { SELECT finish(1); COMMIT; }
step finish_2         { SELECT finish(2); COMMIT; }
step finish_both      { SELECT finish(2), finish(3); COMMIT; }
step keys             { SELECT string_agg(right(key::text, 1) || CASE WHEN expires_at > now() THEN ' lives' ELSE ' has expired' END, ', ' ORDER BY key) AS keys FROM idempotency_keys; }

session cleanup
setup                 { SET lock_timeout = 0; }
step cleanup          { CALL idempotency_cleanup(); }
step cleanup_by_one   { CALL idempotency_cleanup(1); }

session second_cleanup
setup                 { SET lock_timeout = 0; }
step second_cleanup   { CALL idempotency_cleanup(); }

# Which of the two gets key 2 first differs, and with it what cleanup tells.
session quiet_cleanup
setup                 { SET lock_timeout = 0; SET client_min_messages = warning; }
step quiet_cleanup    { CALL idempotency_cleanup(); }

session principal
step principal_begin  { BEGIN; }
step principal_delete { DELETE FROM principals WHERE id = '00000000-0000-7000-8000-000000000001'; }
step principal_commit { COMMIT; }

session gate
step gate_close       { SELECT FROM pg_advisory_lock(7); }
step gate_open        { SELECT FROM pg_advisory_unlock(7); CALL wait_for_the_end_of_cleanups(); }
step cleanup_ended    { CALL wait_for_the_end_of_cleanups(); }
# pg_cancel_backend only sends a signal, so the step also waits until the cleanup has acted on it.
step cancel           { SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'CALL idempotency_cleanup%' AND state = 'active'; CALL wait_for_the_end_of_cleanups(); }

# A request has taken over an expired key: cleanup deletes the others and does not wait for the request.
permutation start_1 cleanup(*) cleanup_ended finish_1 keys
# A request for an expired key that cleanup is deleting waits for the batch only, and starts.
permutation gate_close cleanup start_2 gate_open finish_2 keys
# A request with two keys and a cleanup meet in opposite orders: cleanup gives way, nobody is told of a deadlock.
permutation gate_close start_3 quiet_cleanup start_2_too gate_open finish_both keys
# Two cleanups at once: each passes over the keys of the other.
permutation gate_close cleanup second_cleanup gate_open keys
# A principal is deleted with its keys in the middle of a batch, and before it.
permutation gate_close cleanup principal_delete gate_open keys
permutation principal_begin principal_delete cleanup(*) cleanup_ended principal_commit keys
# Cancelled half way: the batches before stay deleted, and the next cleanup does the rest.
permutation gate_close cleanup_by_one cancel keys gate_open second_cleanup keys
