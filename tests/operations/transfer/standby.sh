#!/usr/bin/env bash
# The key store on a hot standby, and after the standby took over from a primary that is gone. Prints a line per test.
. "$(dirname "$0")/../../support/lib.sh"
. tests/operations/transfer/keys.sh

# A session that stays open: statements go in by its descriptor, and have run once they have said so.
open_session() { # NAME CONNINFO: sets $session, the descriptor
  mkfifo "$work/$1.in"
  psql --no-psqlrc --quiet --tuples-only --no-align --dbname "$2" <"$work/$1.in" >"$work/$1.out" 2>&1 &
  exec {session}>"$work/$1.in"
}
transaction_of() { # NUMBER NAME: begin and effect
  printf '%s;\n' BEGIN "$(begin "$1")" "$(effect "$1")" >&"$session"
  echo "\\echo begun" >&"$session"
  await_text begun "$work/$2.out" && grep '^started' "$work/$2.out" && ! grep ERROR "$work/$2.out"
}
in_progress() { # CONNINFO NUMBER
  refuses 'ERROR:  IK001' "$1" "SET lock_timeout = '10ms'" "$(begin "$2")"
}

primary=$(tests/support/cluster.sh start "$work/p" -c max_prepared_transactions=5)
fill "$primary"
standby=$(tests/support/cluster.sh standby "$work/s" "$work/p" -c max_prepared_transactions=5)
either="host=$work/s,$work/p port=5432,5432 user=postgres dbname=postgres target_session_attrs=read-write"
caught_up() { becomes t "$standby" "SELECT pg_last_wal_replay_lsn() >= '$(sql "$primary" 'SELECT pg_current_wal_lsn()')'"; }

write "$primary" 5 >/dev/null
test_that 'standby: rows arrive' caught_up
test_that 'standby: begin gives the error of a read-only server' refuses 'ERROR:  25006: cannot execute INSERT in a read-only transaction' "$standby" "$(begin 8)"
test_that 'standby: also for a stored key' refuses 'ERROR:  25006' "$standby" "$(begin 1)"
test_that 'standby: save_final gives it' refuses 'ERROR:  25006' "$standby" "SELECT idempotency_save_final('$principal', '$(key 8)', 'orders.create', sha256('x'), 404)"
test_that 'standby: cleanup gives it' refuses 'ERROR:  25006' "$standby" 'CALL idempotency_cleanup()'
test_that 'standby: complete finds no key in progress' refuses 'ERROR:  IK003' "$standby" "$(complete 1)"
test_that 'standby: a request can be looked up' is 201 "$standby" "SELECT status FROM idempotency_find_request('$principal', '$(key 5)')"
test_that 'standby: so can an unknown principal' is 401 "$standby" "SELECT status FROM idempotency_find_request('00000000-0000-7000-8000-00000000dead', '$(key 5)')"
test_that 'standby: the transaction goes on after a savepoint' is t "$standby" \
  "DO \$\$ BEGIN PERFORM idempotency_begin('$principal', '$(key 8)', 'orders.create', sha256('x')); EXCEPTION WHEN read_only_sql_transaction THEN NULL; END \$\$" \
  'SELECT pg_is_in_recovery()'
test_that 'standby: stats counts' is 1 "$standby" 'SELECT expired FROM idempotency_stats()'
test_that 'standby: waiting shows nobody' is 0 "$standby" 'SELECT count(*) FROM idempotency_waiting'
test_that 'standby: the fingerprint is that of the primary' is "$(sql "$primary" "SELECT idempotency_fingerprint('POST', '/a', '{\"b\":1}')")" "$standby" \
  "SELECT idempotency_fingerprint('POST', '/a', '{\"b\":1}')"
test_that 'a client with both hosts finds the primary' is f "$either" 'SELECT pg_is_in_recovery()'

# With a synchronous standby a response that a client got is there, and no retry gets it before that.
sql "$primary" "ALTER SYSTEM SET synchronous_standby_names = '*'" 'SELECT pg_reload_conf()' >/dev/null
test_that 'synchronous: the standby is' becomes sync "$primary" "SELECT sync_state FROM pg_stat_replication"
sql "$standby" 'SELECT pg_wal_replay_pause()' >"$work/log"
test_that 'synchronous: the standby receives and does not apply' becomes paused "$standby" 'SELECT pg_get_wal_replay_pause_state()'
test_that 'synchronous: an acknowledged key' starts "$primary" 9
test_that 'synchronous: it is received there before it is applied' is 0 "$standby" "SELECT count(*) FROM idempotency_keys WHERE key = '$(key 9)'"
# A walreceiver that stands still confirms nothing: a COMMIT waits.
walreceiver=$(sql "$standby" "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walreceiver'")
kill -STOP "$walreceiver"
write "$primary" 10 >"$work/waiting" 2>&1 &
test_that 'synchronous: a COMMIT waits for the standby' becomes 1 "$primary" "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
test_that 'synchronous: until then a retry gets no response' in_progress "$primary" 10
kill -CONT "$walreceiver"
test_that 'synchronous: once it is there the retry replays' replays "$primary" 10

# These run when the primary is lost: a first request, and one that is prepared.
open_session first "$primary"
test_that 'a first request runs on the primary' transaction_of 11 first
sql "$primary" BEGIN "$(begin 12)" "$(effect 12)" "$(complete 12)" "PREPARE TRANSACTION 'twelve'" >"$work/log"
# A commit that does not wait for the standby, while that one is cut off: as replay is paused, nothing starts another walreceiver.
kill "$walreceiver"
test_that 'asynchronous: the standby is cut off' becomes 0 "$primary" 'SELECT count(*) FROM pg_stat_replication'
test_that 'asynchronous: an acknowledged key' sql "$primary" 'SET synchronous_commit = local' BEGIN "$(begin 13)" "$(effect 13)" "$(complete 13)" COMMIT
test_that 'the primary is gone' tests/support/cluster.sh stop "$work/p"
exec {session}>&-
test_that 'failover: the standby takes over' is t "$standby" 'DO $$ BEGIN PERFORM pg_wal_replay_resume(); END $$' 'SELECT pg_promote()'
test_that 'failover: a client with both hosts finds it' becomes f "$either" 'SELECT pg_is_in_recovery()'
test_that 'failover: a key of the time before replays' replays "$standby" 5
test_that 'failover: the acknowledged key of a synchronous commit replays' replays "$standby" 9
test_that 'failover: so does the one that waited' replays "$standby" 10
test_that 'failover: a first request that was running is not there' starts "$standby" 11
test_that 'failover: a prepared one still holds its key' in_progress "$standby" 12
sql "$standby" "COMMIT PREPARED 'twelve'"
test_that 'failover: and replays once it is committed' replays "$standby" 12
test_that 'failover: one that was not synchronous is lost with its effect, and runs again' starts "$standby" 13
key_store_works failover "$standby"
