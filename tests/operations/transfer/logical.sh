#!/usr/bin/env bash
# Moves the key store by logical replication to another cluster, and switches over. Prints a line per test.
. "$(dirname "$0")/../../support/lib.sh"
. tests/operations/transfer/keys.sh

publisher=$(tests/support/cluster.sh start "$work/a" -c wal_level=logical)
subscriber=$(tests/support/cluster.sh start "$work/b")
fill "$publisher"
make_tables "$subscriber"
rows() { sql "$1" 'SELECT p FROM principals AS p ORDER BY id' 'SELECT k FROM idempotency_keys AS k ORDER BY key' 'SELECT o FROM orders AS o ORDER BY id'; }
caught_up() {
  becomes t "$publisher" "SELECT replay_lsn >= '$(sql "$publisher" 'SELECT pg_current_wal_lsn()')' FROM pg_stat_replication WHERE application_name = 'move'"
}
rows_are_the_same() { caught_up && is "$(rows "$publisher")" "$subscriber" 'SELECT p FROM principals AS p ORDER BY id' \
  'SELECT k FROM idempotency_keys AS k ORDER BY key' 'SELECT o FROM orders AS o ORDER BY id'; }
and_there() { # EXPECTED STATEMENT: on the subscriber, after it caught up
  caught_up && is "$1" "$subscriber" "$2"
}

sql "$publisher" 'CREATE PUBLICATION move FOR TABLE principals, idempotency_keys, orders'
sql "$subscriber" 'SET client_min_messages = warning' "CREATE SUBSCRIPTION move CONNECTION '$publisher' PUBLICATION move"
test_that 'the first copy ends' becomes t "$subscriber" "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel"
test_that 'stored keys are copied' rows_are_the_same
test_that 'the primary key is the replica identity' is t "$publisher" "SELECT relreplident = 'd' FROM pg_class WHERE oid = 'idempotency_keys'::regclass"

write "$publisher" 5 >/dev/null
test_that 'a new key arrives with its effect' and_there 'completed|1' \
  "SELECT state, count(o.id) FROM idempotency_keys JOIN orders AS o ON o.id = key WHERE key = '$(key 5)' GROUP BY state"
sql "$publisher" "UPDATE idempotency_keys SET expires_at = '2100-01-01 00:00+00' WHERE key = '$(key 5)'"
test_that 'an update arrives' and_there t "SELECT expires_at = '2100-01-01 00:00+00' FROM idempotency_keys WHERE key = '$(key 5)'"
sql "$publisher" 'SET client_min_messages = warning' 'CALL idempotency_cleanup()'
test_that 'what the cleanup deletes is deleted there' and_there 0 "SELECT count(*) FROM idempotency_keys WHERE key = '$(key 2)'"
sql "$publisher" "INSERT INTO principals VALUES ('00000000-0000-7000-8000-0000000000cc')" \
  "SELECT FROM idempotency_save_final('00000000-0000-7000-8000-0000000000cc', '$(key 6)', 'orders.create', sha256('x'), 404)"
test_that 'a final error arrives' and_there 404 "SELECT response_status FROM idempotency_keys WHERE key = '$(key 6)'"
sql "$publisher" "DELETE FROM principals WHERE id = '00000000-0000-7000-8000-0000000000cc'"
test_that 'the keys of a deleted principal are deleted there' and_there 0 "SELECT count(*) FROM idempotency_keys WHERE key = '$(key 6)'"

# A partitioned table gets partitions that the subscriber does not have.
for server in "$publisher" "$subscriber"; do
  sql "$server" 'CREATE DATABASE parted'
  for folder in migrations migrations/partitioned; do migrations/migrate up "$server dbname=parted" "$folder" >/dev/null; done
done
sql "$publisher dbname=parted" "INSERT INTO principals VALUES ('$principal')" \
  'CREATE PUBLICATION parted FOR TABLE principals, idempotency_keys WITH (publish_via_partition_root = true)'
sql "$subscriber dbname=parted" "CREATE SUBSCRIPTION parted CONNECTION '$publisher dbname=parted' PUBLICATION parted"
becomes t "$subscriber dbname=parted" "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel"
partitions() { sql "$1 dbname=parted" "SELECT count(*) FROM pg_inherits WHERE inhparent = 'idempotency_keys'::regclass"; }
sql "$publisher dbname=parted" "SET idempotency.partition_interval = '2 days'" 'CALL idempotency_cleanup()' \
  "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at)
   SELECT '$principal', rpad(lpad(to_hex((extract(epoch FROM now() + interval '3 days') * 1000)::bigint), 12, '0'), 32, '0')::uuid, 'x', sha256('x'), now()"
test_that 'partitioned: the publisher has one more partition' [ "$(partitions "$publisher")" -gt "$(partitions "$subscriber")" ]
test_that 'partitioned: a key in it arrives' becomes 1 "$subscriber dbname=parted" 'SELECT count(*) FROM idempotency_keys'
# PostgreSQL publishes neither the TRUNCATE of a partition, nor the rows of a table that becomes one.
add_key() { # MADE LIFE: times from the beginning of this test
  sql "$publisher dbname=parted" "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at)
    VALUES ('$principal', $(key_at "$1"), 'x', sha256('x'), now() + interval '$2')"
}
began=$(date +%s)
key_at() { echo "rpad(lpad(to_hex(($began + extract(epoch FROM interval '$1'))::bigint * 1000), 12, '0'), 32, '0')::uuid"; }
keys_are_the_same() { # or the subscriber has stopped
  local keys='SELECT key, expires_at FROM idempotency_keys ORDER BY key' position begin=$SECONDS
  position=$(sql "$publisher" 'SELECT pg_current_wal_lsn()')
  until is t "$publisher" "SELECT replay_lsn >= '$position' FROM pg_stat_replication WHERE application_name = 'parted'" >/dev/null; do
    is 0 "$subscriber" "SELECT apply_error_count FROM pg_stat_subscription_stats WHERE subname = 'parted'" || return 1
    ((SECONDS - begin < deadline_seconds)) || { echo 'waited in vain for the subscriber to catch up' && return 1; }
    sleep 0.05
  done
  is "$(sql "$publisher dbname=parted" "$keys")" "$subscriber dbname=parted" "$keys"
}
add_key '7 days' '1 day'
sql "$publisher dbname=parted" "SET idempotency.partition_interval = '7 days'" 'CALL idempotency_cleanup()'
test_that 'partitioned: a key that came before its partition stays' keys_are_the_same
sql "$publisher dbname=parted" 'DROP TABLE idempotency_keys_first' \
  "CREATE TABLE past PARTITION OF idempotency_keys FOR VALUES FROM (MINVALUE) TO ($(key_at '-1 day'))" 'SELECT FROM idempotency_install()'
add_key '-2 days' '-1 hour'
sql "$publisher dbname=parted" 'CALL idempotency_cleanup()' \
  "SELECT FROM idempotency_save_final('$principal', $(key_at '-2 days'), 'x', sha256('x'), 404)"
test_that 'partitioned: a late retry does not stop the subscriber' keys_are_the_same
sql "$publisher dbname=parted" "UPDATE idempotency_keys SET expires_at = now() - interval '2 days' WHERE key = $(key_at '-2 days')" \
  'CALL idempotency_cleanup()' 'CALL idempotency_cleanup()'
test_that 'partitioned: an expired partition goes' is t "$publisher dbname=parted" "SELECT to_regclass('past') IS NULL"
test_that 'partitioned: its keys go there too' keys_are_the_same
sql "$subscriber dbname=parted" 'DROP SUBSCRIPTION parted'

# Left for the cleanup there.
sql "$publisher" "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at) VALUES ('$principal', '$(key 2)', 'orders.create', sha256('x'), now() - interval '1 hour')"

# Switching over: no more writes, the rest arrives, the subscription goes.
sql "$publisher" 'ALTER SYSTEM SET default_transaction_read_only = on' 'SELECT pg_reload_conf()' >/dev/null
test_that 'a closed publisher starts no key' becomes 'on' "$publisher" 'SHOW default_transaction_read_only'
test_that 'it refuses that it is read-only' refuses 'ERROR:  25006' "$publisher" "$(begin 8)"
test_that 'the last rows arrive' rows_are_the_same
sql "$subscriber" 'SET client_min_messages = warning' 'DROP SUBSCRIPTION move'
key_store_works 'after switching over' "$subscriber"
test_that 'after switching over: a key of the time between replays' replays "$subscriber" 5
