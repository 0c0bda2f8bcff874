# The cleanup, its partitions, and what is going on. Works on the databases postgres, whose table is plain, and shop, whose table is partitioned.
# Sourced by run.sh.
# shellcheck shell=bash

database=postgres
sql postgres "INSERT INTO principals VALUES ('00000000-0000-7000-8000-000000000001')"
sql shop "INSERT INTO principals VALUES ('00000000-0000-7000-8000-000000000001')"
key() { printf "'00000000-0000-7000-8000-000000000001', '01890a5d-ac96-7b7c-8f89-%012d'" "$1"; }
begin() { echo "SELECT FROM idempotency_begin($(key "$1"), 'orders.create', sha256('x')${2:-})"; } # NUMBER [ARGUMENTS]
expired() { echo "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at) VALUES ($(key 1), 'x', sha256('x'), now() - interval '$1')"; }

# The scheduled cleanup could delete them first.
sql postgres "UPDATE cron.job SET schedule = '0 0 1 1 *'"
fault expired_keys_are_left warning expired 'the cleanup does not keep up; expired keys: 1, the oldest 01:00' "$(expired '1 hour')"
sql postgres 'DELETE FROM idempotency_keys' "UPDATE cron.job SET schedule = '*/5 * * * *'"

stored() { # COLUMNS VALUES
  sql postgres "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at, $1) VALUES ($(key 1), 'POST /a', '', now() + '1 day', $2)"
}
stored 'state, response_status' "'completed', 102"
test_that a_running_request_in_steps_is_no_fault is_ok unfinished
sql postgres "UPDATE idempotency_keys SET created_at = now() - interval '2 hours'"
test_that an_old_one_is_told ends_with 1 'warning  unfinished .*in steps: 1, the oldest from 02:00' diagnose_only unfinished
test_that what_it_says_lists_the_unfinished_request ends_with 0 'POST /a' types unfinished
sql postgres 'DELETE FROM idempotency_keys'
stored 'response_status, response_body, created_at' "101, '{}', now() - interval '2 hours'"
test_that an_unknown_outcome_is_told ends_with 1 'warning  open_cases .*unknown outcome: 1, the oldest 02:00' diagnose_only open_cases
test_that what_it_says_lists_the_unknown_outcome ends_with 0 'POST /a' types open_cases
sql postgres "SELECT idempotency_resolve($(key 1), 200, '{\"access_token\": \"abc\"}')" >/dev/null
test_that a_settled_case_is_no_fault is_ok open_cases
sql postgres "UPDATE idempotency_keys SET action = 'POST /users/17'" "INSERT INTO idempotency_keys
  (principal_id, key, action, request_sha256, state, response_status, response_body, expires_at)
  VALUES ($(key 2), 'POST /users/17/orders', '', 'completed', 201, '{}', now() + '1 day')"
test_that what_it_says_lists_the_actions_behind_a_star ends_with 0 'POST /users/17$' types secrets
test_that it_removes_no_response_by_a_pattern is 0 postgres "SELECT count(*) FROM idempotency_keys WHERE response_body ? 'one_time_secret'"
sql postgres "UPDATE idempotency_keys SET action = 'PUT /password', response_body = '{}'"
test_that a_suspicious_name_is_only_a_note ends_with 0 'ok  *secrets .*note: .*PUT /password' diagnose_only secrets
sql postgres 'DELETE FROM idempotency_keys'
test_that no_stored_secret_is_no_proof ends_with 0 'ok  *secrets .*can miss secrets' diagnose_only secrets

# Ten thousand expired keys become dead rows. Something that can still see them keeps them on disk.
session() { # STATEMENT: a psql that stays in its transaction until it is ended
  mkfifo "$work/input"
  psql --no-psqlrc --quiet --dbname "$(conninfo)" <"$work/input" >"$work/session" 2>&1 &
  exec 7>"$work/input"
  echo "BEGIN; $1;" >&7
  becomes t postgres "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE state = 'idle in transaction')"
}
end_session() { exec 7>&-; rm "$work/input"; wait; }
working() { # STATEMENT: a session that goes on working after it
  psql --no-psqlrc --quiet --dbname "$(conninfo)" --command "BEGIN; $1; SELECT pg_sleep(100000)" >"$work/session" 2>&1 &
  becomes t postgres "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep')"
}
end_working() { sql postgres "SELECT FROM pg_stat_activity, pg_terminate_backend(pid) WHERE wait_event = 'PgSleep'" && wait; }
says_to_wait() { # CHECK OPTION...: it would end no work
  of_check "$@" >"$work/remedy" || true
  cat "$work/remedy"
  grep -q 'This session is working. Wait until it ends.' "$work/remedy" && ! grep -q terminate "$work/remedy"
}
sql postgres 'ALTER TABLE idempotency_keys SET (autovacuum_vacuum_threshold = 1000000000, autovacuum_vacuum_insert_threshold = -1)'
session "$(begin 20)"
test_that an_old_transaction_without_dead_rows_is_no_fault is_ok vacuum --patience 0
fault many_expired_keys_are_left warning expired 'expired keys: 10,000 or more, the oldest 01:00' "
  INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at)
  SELECT '00000000-0000-7000-8000-000000000001', gen_random_uuid(), 'x', sha256('x'), now() - interval '1 hour' FROM generate_series(1, 10001)"
becomes t postgres "SELECT pg_stat_get_dead_tuples('idempotency_keys'::regclass) >= 10000"
test_that an_hour_is_not_long_for_a_transaction is_ok vacuum
finding a_forgotten_transaction_keeps_dead_rows warning vacuum \
  'session [0-9]* of the role postgres prevents vacuuming [0-9]* dead rows: .* idle in transaction: SELECT FROM idempotency_begin' 'SELECT' --patience 0
end_session
working 'SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT FROM principals'
test_that a_report_that_keeps_dead_rows_is_told ends_with 1 'warning  vacuum .* prevents vacuuming [0-9]* dead rows: .* and is active: .*pg_sleep' diagnose --patience 0
test_that nobody_is_told_to_end_the_report says_to_wait vacuum --patience 0
end_working
finding a_prepared_transaction_keeps_dead_rows warning vacuum "the prepared transaction 'old' of the role postgres prevents vacuuming [0-9]* dead rows" \
  "BEGIN; SELECT FROM txid_current(); PREPARE TRANSACTION 'old'" --patience 0
sql "$database" "COMMIT PREPARED 'old'"
sql postgres "SELECT FROM pg_create_physical_replication_slot('gone')"
tests/support/cluster.sh standby "$work/gone" "$cluster" -c max_prepared_transactions=5 -c hot_standby_feedback=on -c primary_slot_name=gone >/dev/null
becomes t postgres "SELECT xmin IS NOT NULL FROM pg_replication_slots WHERE slot_name = 'gone'"
tests/support/cluster.sh stop "$work/gone"
becomes f postgres "SELECT active FROM pg_replication_slots WHERE slot_name = 'gone'"
test_that a_slot_that_keeps_dead_rows_is_told ends_with 1 'warning  vacuum .*the replication slot gone prevents vacuuming [0-9]* dead rows, and is inactive' diagnose
sql postgres "SELECT FROM pg_drop_replication_slot('gone')" 'ALTER TABLE idempotency_keys RESET (autovacuum_vacuum_threshold, autovacuum_vacuum_insert_threshold)' 'VACUUM idempotency_keys'

# Requests come all the time, and nothing is wrong.
cat >"$work/request.sql" <<'SQL'
\set number random(1, 1000000000)
BEGIN;
SELECT FROM idempotency_begin('00000000-0000-7000-8000-000000000001', ('01890a5d-ac96-7b7c-8f89-' || lpad(:number::text, 12, '0'))::uuid, 'orders.create', sha256('x'));
SELECT idempotency_complete('00000000-0000-7000-8000-000000000001', ('01890a5d-ac96-7b7c-8f89-' || lpad(:number::text, 12, '0'))::uuid, 201, '{}');
COMMIT;
SQL
"$(cat "$cluster/bindir")/pgbench" --no-vacuum --client 4 --transactions 1000000000 --file "$work/request.sql" "$(conninfo)" >"$work/load" 2>&1 &
load=$!
becomes t postgres 'SELECT count(*) > 1000 FROM idempotency_keys'
test_that ordinary_load_is_no_fault ends_with 0 '^ok: 0 critical, 0 warning, 0 unknown, 23 ok' diagnose
test_that requests_went_on_meanwhile kill -0 "$load"
kill "$load"
wait "$load" || true
becomes f postgres "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'pgbench')"
sql postgres 'DELETE FROM idempotency_keys' 'VACUUM idempotency_keys'

# Jobs of pg_cron.
sql postgres 'CREATE ROLE cleaner LOGIN' "UPDATE cron.job SET username = 'cleaner' WHERE jobname = 'idempotency_cleanup postgres'"
test_that a_job_whose_role_lacks_the_cleanup_is_told ends_with 1 'runs as cleaner, who may not run the cleanup' diagnose
cures_the_job() { types cleanup_job && sql 'dbname=postgres user=cleaner' 'CALL idempotency_cleanup()'; }
test_that the_job_works_with_what_it_says_to_type cures_the_job
test_that without_a_history_the_expired_keys_decide ends_with 0 'ok  *cleanup_job .*cron.log_run is off' diagnose_only cleanup_job
jobs_have_run failed 'ERROR:  disk full'
test_that a_failed_run_is_told ends_with 1 'the last run of the job idempotency_cleanup postgres failed: ERROR:  disk full' diagnose
test_that then_it_is_run_by_hand_as_that_role ends_with 1 'log in to postgres as cleaner' diagnose_only cleanup_job
jobs_have_run succeeded CALL
test_that the_next_run_counts is_ok cleanup_job

# Partitions. The scheduled cleanup could mend them first.
database=shop
sql postgres "UPDATE cron.job SET schedule = '0 0 1 1 *'"
fault no_partition_ahead warning partitions 'the last partition ends at' "ALTER DATABASE shop SET idempotency.partition_interval = '7d'"
sql shop 'ALTER DATABASE shop RESET idempotency.partition_interval'
detach_all="DO \$\$ DECLARE part regclass; BEGIN
  FOR part IN SELECT inhrelid::regclass FROM pg_inherits WHERE inhparent = 'idempotency_keys'::regclass AND inhrelid::regclass::text NOT LIKE '%default' LOOP
    EXECUTE format('ALTER TABLE idempotency_keys DETACH PARTITION %s', part); EXECUTE format('DROP TABLE %s', part);
  END LOOP; END \$\$"
fault the_default_partition_has_keys_of_now warning partitions 'no partition covers the current time' "$detach_all;
  INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at)
  SELECT id, rpad(lpad(to_hex((extract(epoch FROM now()) * 1000)::bigint), 12, '0'), 32, '0')::uuid, 'x', sha256('x'), now() + interval '1 day' FROM principals"
fault no_partition_at_all critical partitions 'no partition covers the current time: idempotency_begin fails' "$detach_all; DROP TABLE idempotency_keys_default"
fault a_partition_that_should_be_gone warning partitions 'there are partitions whose keys have all expired' "
  CREATE TABLE idempotency_keys_old PARTITION OF idempotency_keys FOR VALUES FROM ('01890000-0000-0000-0000-000000000000') TO ('01900000-0000-0000-0000-000000000000');
  ALTER TABLE idempotency_keys_old OWNER TO idempotency_owner;
  $(expired '1 day')"
old_partition="CREATE TABLE idempotency_keys_old PARTITION OF idempotency_keys FOR VALUES FROM (MINVALUE) TO ('01900000-0000-0000-0000-000000000000')"
sql shop "$old_partition" 'ALTER TABLE idempotency_keys_old OWNER TO idempotency_owner' "$(expired '1 day')" "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at)
  SELECT '00000000-0000-7000-8000-000000000001', lpad(n::text, 32, '0')::uuid, 'x', sha256('x'), now() + interval '1 day' FROM generate_series(1, 20000) AS n"
test_that an_expired_key_may_wait_for_its_partition is_ok expired
rows_read() { # by the sessions that have ended
  becomes f shop "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = 'shop' AND backend_type = 'client backend' AND pid <> pg_backend_pid())"
  sql shop "SELECT seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relid = t.relid)
    FROM pg_stat_user_tables AS t WHERE relname = 'idempotency_keys_old'"
}
before=$(rows_read)
# The checks open_cases, unfinished and secrets are about the rows themselves.
test_that it_examines_a_large_partition ends_with 0 '^ok  *expired ' diagnose --skip open_cases --skip unfinished --skip secrets --skip cleanup_job
test_that it_reads_few_rows_of_a_large_partition [ $(($(rows_read) - before)) -lt 1000 ]
fault a_live_key_keeps_expired_ones warning expired 'the cleanup does not keep up; expired keys: 1, the oldest 1 day 12:00' \
  "UPDATE idempotency_keys SET expires_at = now() - interval '36 hours' WHERE expires_at < now()"
fault a_live_key_keeps_expired_ones_for_days critical expired 'the cleanup does not keep up; expired keys: 1, the oldest 39 days' "$(expired '39 days')"
sql shop 'TRUNCATE idempotency_keys_old' "$(expired '1 day')" 'SET client_min_messages = error' \
  'CREATE PUBLICATION whole FOR TABLE idempotency_keys WITH (publish_via_partition_root = true)'
test_that a_published_partition_stays_longer is_ok partitions
sql shop 'DROP PUBLICATION whole' 'TRUNCATE idempotency_keys_old'
test_that an_empty_partition_is_no_fault is_ok partitions

finding a_publication_of_partitions warning publication 'the publication move lists the partitions individually' 'SET client_min_messages = error; CREATE PUBLICATION move FOR TABLE idempotency_keys'
sql shop 'DROP PUBLICATION move'
sql postgres "UPDATE cron.job SET schedule = '*/5 * * * *'"

# Sessions. The first request holds its key, a retry waits for it.
database=postgres
session "$(begin 10)"
test_that a_short_transaction_is_no_fault is_ok idle_holder
psql --no-psqlrc --quiet --dbname "$(conninfo)" --command "BEGIN; $(begin 10); ROLLBACK" >"$work/retry" 2>&1 7>&- &
becomes t postgres 'SELECT EXISTS (SELECT FROM idempotency_waiting)'
test_that a_short_wait_is_no_fault is_ok waiting
test_that an_idle_holder_is_told ends_with 1 'warning  idle_holder .*session .* of the role postgres holds a key and has been idle' diagnose --patience 0
finding a_retry_waits_for_long warning waiting 'retries waiting for session [0-9]*: 1, the longest' 'SELECT' --patience 0
end_session
working "$(begin 10)"
psql --no-psqlrc --quiet --dbname "$(conninfo)" --command "BEGIN; $(begin 10); ROLLBACK" >"$work/retry" 2>&1 7>&- &
becomes t postgres 'SELECT EXISTS (SELECT FROM idempotency_waiting)'
test_that a_retry_of_a_slow_request_is_told ends_with 1 'warning  waiting .*; the session is active: .*pg_sleep' diagnose --patience 0
test_that nobody_is_told_to_end_the_slow_request says_to_wait waiting --patience 0
end_working
session 'LOCK TABLE idempotency_keys'
test_that a_locked_table_does_not_hold_it_up ends_with 3 'unknown  expired .*statement timeout' diagnose_only expired
end_session
session "$(begin 11)"
finding a_session_forgot_its_transaction warning idle_holder 'holds a key and has been idle in its transaction' 'SELECT' --patience 0
end_session
finding a_prepared_transaction_holds_a_key warning prepared "the prepared transaction 'two' of the role postgres has held a key" \
  "BEGIN; $(begin 12); SELECT FROM idempotency_complete($(key 12), 204); PREPARE TRANSACTION 'two'" --patience 0
sql "$database" "COMMIT PREPARED 'two'"
sql postgres "BEGIN; $(begin 13); SELECT FROM idempotency_complete($(key 13), 204); PREPARE TRANSACTION 'three'"
tests/support/cluster.sh restart "$cluster"
test_that it_is_found_after_a_restart_too ends_with 1 "warning  prepared .*'three'" diagnose --patience 0
sql postgres "ROLLBACK PREPARED 'three'"

# A standby has the same keys; and a server that does not load pg_cron.
tests/support/cluster.sh standby "$work/s" "$cluster" -c max_prepared_transactions=5 -c fsync=on >/dev/null
test_that a_standby_can_be_examined ends_with 0 'a standby, on which idempotency_begin raises 25006' "$doctor" --conninfo "host=$work/s port=5432 user=postgres dbname=postgres"
tests/support/cluster.sh stop "$work/s"
sql postgres 'DROP EXTENSION pg_cron'
sed -i 's/"-c" "shared_preload_libraries=pg_cron"//' "$cluster/data/postmaster.opts"
tests/support/cluster.sh as "$cluster" "$(cat "$cluster/bindir")/pg_ctl" --pgdata="$cluster/data" --mode=fast --wait stop >/dev/null
tests/support/cluster.sh as "$cluster" "$(cat "$cluster/bindir")/pg_ctl" --pgdata="$cluster/data" --log="$cluster/log" --wait \
  --options="-c unix_socket_directories=$cluster -c listen_addresses= -c max_prepared_transactions=5" start >/dev/null </dev/null
finding pg_cron_is_not_loaded warning cleanup_job 'pg_cron is not loaded: expired keys remain' 'SELECT'
