# Partitions are made and dropped beside requests: a partition in use is left for the next run, and a key whose partition is made at the same
# moment gets an error, and a retry succeeds. The table has a partition for keys from before 2020, and its default partition.
setup
{
  ALTER TABLE idempotency_keys RENAME TO plain_keys;
  CREATE TABLE idempotency_keys (LIKE plain_keys INCLUDING ALL) PARTITION BY RANGE (key);
  ALTER TABLE idempotency_keys ADD FOREIGN KEY (principal_id) REFERENCES principals (id) ON DELETE CASCADE;
  CREATE TABLE idempotency_keys_default PARTITION OF idempotency_keys DEFAULT;
  CREATE TABLE old PARTITION OF idempotency_keys FOR VALUES FROM (MINVALUE) TO ('016f5e66-e800-0000-0000-000000000000');
  CREATE FUNCTION start_old(at timestamptz DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
    SELECT outcome FROM idempotency_begin('00000000-0000-7000-8000-000000000001', '01600000-0000-7000-8000-000000000001', 'orders.create', sha256('x'), at => at);
  $$;
  CREATE PROCEDURE add_past(since integer, until integer) LANGUAGE plpgsql AS $$
  BEGIN
    FOR n IN since..until LOOP
      EXECUTE format('CREATE TABLE past_%s PARTITION OF idempotency_keys FOR VALUES FROM (%L) TO (%L)', n, rpad('017' || n, 32, '0'), rpad('017' || n, 32, 'f'));
    END LOOP;
  END
  $$;
  CREATE PROCEDURE wait_for_the_end_of_maintenance() LANGUAGE plpgsql AS $$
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
  DROP FUNCTION start_old;
  DROP PROCEDURE add_past;
  DROP PROCEDURE wait_for_the_end_of_maintenance;
  DROP TABLE idempotency_keys;
  ALTER TABLE plain_keys RENAME TO idempotency_keys;
}

session request
step use_old         { BEGIN; SELECT start_old('2019-01-01'); }
step use_old_today   { BEGIN; SELECT start_old(); }
step use_default     { BEGIN; SELECT start(1, at => '2019-01-01'); }
step start           { SELECT try('SELECT start(1)'); }
step use_table       { BEGIN; LOCK TABLE ONLY idempotency_keys IN ROW EXCLUSIVE MODE; }
step read_past_1     { BEGIN; LOCK TABLE past_1 IN ACCESS SHARE MODE; }
step give_up         { ROLLBACK; }
step complete        { SELECT idempotency_complete('00000000-0000-7000-8000-000000000001', '01600000-0000-7000-8000-000000000001', 204); COMMIT; }

session maintenance
setup                { SET idempotency.partition_interval = '1d'; SET lock_timeout = 0; }
step maintain        { CALL idempotency_cleanup(); }
step repeatable_read { SET default_transaction_isolation = 'repeatable read'; SET client_min_messages = warning; }
step attach          { BEGIN; CREATE TABLE made (LIKE idempotency_keys INCLUDING CONSTRAINTS); ALTER TABLE idempotency_keys ATTACH PARTITION made FOR VALUES FROM ('01890000-0000-0000-0000-000000000000') TO ('01900000-0000-0000-0000-000000000000'); }
step attach_commit   { COMMIT; }
step add_two         { CALL add_past(1, 2); }
step add_three       { CALL add_past(1, 3); }
step add_four_more   { CALL add_past(4, 7); }
step drop_patiently  { SELECT idempotency_drop_partitions('idempotency_keys', 600000); }
step expire_in_past  { INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at) SELECT '00000000-0000-7000-8000-000000000001', rpad('017' || n, 32, '1')::uuid, 'x', sha256('x'), now() - interval '1 hour' FROM generate_series(1, 2) AS n; }

session observer
step ended           { CALL wait_for_the_end_of_maintenance(); }
step partitions      { SELECT count(*) FILTER (WHERE relid::regclass::text LIKE 'idempotency_keys_2%') AS made, to_regclass('old') IS NULL AS dropped FROM pg_partition_tree('idempotency_keys'); }
step past            { SELECT count(*) FROM pg_tables WHERE tablename ~ '^past_'; }
step live_keys       { SELECT count(*) FROM idempotency_keys WHERE expires_at > now(); }

# A request uses the expired partition: others are made all the same, and this one is dropped by the next run.
permutation use_old maintain(*) ended partitions give_up maintain partitions
# A request has a key in the default partition: that one is not touched, and the next run makes what is missing.
permutation use_default maintain(*) ended partitions give_up maintain partitions
# The partition of a key is made while its row is on the way to the default partition: a retry finds it.
permutation attach start attach_commit start
# Requests do not wait for a few empty partitions.
permutation add_two use_table drop_patiently past give_up drop_patiently past
# They wait once for several. A late retry keeps its partition, though it commits during that wait.
permutation add_three add_four_more use_old_today drop_patiently complete past live_keys
# After a wait in vain, they wait again only when there are four more.
permutation add_three use_table maintain(*) ended drop_patiently past give_up add_four_more use_table drop_patiently give_up past
# After one expired partition that it cannot lock, the cleanup tries no other. It still adds the new ones.
permutation add_two expire_in_past read_past_1 maintain(*) ended give_up maintain past
# A late retry starts its key in the partition that is about to be dropped. The live key is seen and stays, in every isolation level.
permutation repeatable_read use_old_today maintain(*) ended complete live_keys
