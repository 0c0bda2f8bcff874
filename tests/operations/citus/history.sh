#!/usr/bin/env bash
# Kills the workers of a Citus cluster: at each moment of a COMMIT, and during a history with each guarantee. Prints a line per test.
# HISTORIES_SECONDS=N is how long each history takes at least.
. "$(dirname "$0")/../../support/lib.sh"
. tests/operations/citus/cluster.sh
install_python_packages
export PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=tests/conformance/protocol:tests/support
principal=01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa # as in tests/histories/handlers.py

new_shop() { # DATABASE COLUMN: with orders that are distributed by this column
  new_citus_database "$1"
  distribute_keys "dbname=$1" >/dev/null
  sql "$1" "SELECT FROM idempotency_grant('service')" "INSERT INTO principals VALUES ('$principal')" \
    'CREATE TABLE orders (id uuid DEFAULT gen_random_uuid(), principal_id uuid, sku text, quantity integer)' \
    'GRANT ALL ON orders TO service' "SELECT create_distributed_table('orders', '$2')" >/dev/null
}

start_citus
for node in coordinator worker1 worker2; do
  sql "$(on "$node" postgres)" 'CREATE ROLE service LOGIN'
done
new_shop commits principal_id
key_port=$(sql commits "SELECT nodeport FROM citus_shards WHERE shardid = get_shard_id_for_distribution_column('idempotency_keys', '$principal')")
if [ "$key_port" = "${ports[worker1]}" ]; then worker=worker1; else worker=worker2; fi

kill_worker() { # and start it again
  local folder=$work/$worker
  tests/support/cluster.sh as "$folder" "$(cat "$folder/bindir")/pg_ctl" --pgdata="$folder/data" --log="$folder/log" --mode=immediate --wait restart >/dev/null
}

# A node that waits for a standby has committed, and has not yet told anybody.
hold_commits() { # NODE
  sql "$(on "$1" commits)" "ALTER SYSTEM SET synchronous_standby_names = 'absent'" >/dev/null || return 1
  tests/support/cluster.sh restart "$work/$1" # a reload would take effect at an unknown moment
}
wait_for_held_commit() { becomes t "$(on "$1" commits)" "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'COMMIT%'"; }
release_commits() { sql "$(on "$1" commits)" 'ALTER SYSTEM RESET synchronous_standby_names' "${@:2}" >/dev/null; } # NODE [STATEMENT]

# Runs a keyed request with a new key up to its COMMIT, in a session that stays open.
begin_request() { # [STATEMENT]
  key=$(sql commits "SELECT overlay(gen_random_uuid()::text PLACING '7' FROM 15)")
  open="idempotency_open(jsonb_build_object('user', '$principal', 'key', '$key', 'action', 'orders.create', 'fingerprint', repeat('0', 64)))"
  rm -f "$work/statements" "$work/replies"
  mkfifo "$work/statements" "$work/replies"
  psql --no-psqlrc --quiet --tuples-only --no-align --dbname commits <"$work/statements" >"$work/replies" 2>"$work/messages" &
  exec 3>"$work/statements" 4<"$work/replies"
  cat >&3 <<SQL
BEGIN;
SELECT claim FROM $open \gset
${1:-};
INSERT INTO orders (principal_id, sku) VALUES ('$principal', '$key');
SELECT next FROM idempotency_close(:'claim', '{"status": 201}', '{}');
SQL
  replies commit
}
commit() { printf '%s\n' 'COMMIT;' '\echo failed: :ERROR' '\quit' >&3; }
replies() { # LINE
  local line
  read -r line <&4
  [ "$line" = "$1" ] || { echo "expected $1, got $line" && cat "$work/messages" && return 1; }
}
leaves() { # ORDERS NEXT-OF-A-RETRY
  is "$2" commits BEGIN "SELECT next FROM $open" ROLLBACK && is "$1" commits "SELECT count(*) FROM orders WHERE sku = '$key'"
}

killed_before_commit() { # [STATEMENT]
  begin_request "$@" && kill_worker && commit && replies 'failed: true' && leaves 0 run
}
killed_before_its_reply() {
  local status=0
  hold_commits "$worker" && begin_request && commit && wait_for_held_commit "$worker" || status=$?
  release_commits "$worker" && [ "$status" = 0 ] || return 1
  kill_worker && replies 'failed: true' && leaves 1 send
}
killed_between_the_phases() {
  local status=0
  hold_commits coordinator && begin_request "$two_phases" && commit && wait_for_held_commit coordinator && kill_worker || status=$?
  release_commits coordinator 'SELECT pg_reload_conf()' && [ "$status" = 0 ] || return 1
  replies 'failed: false' && grep 'WARNING:  failed to commit' "$work/messages" || return 1
  becomes 0 "$(on "$worker" commits)" 'SELECT count(*) FROM pg_prepared_xacts' && leaves 1 send
}
two_phases='INSERT INTO principals VALUES (gen_random_uuid())'

test_that 'COMMIT fails if the worker has died' killed_before_commit
test_that 'COMMIT fails if the worker has died in a savepoint' killed_before_commit 'SAVEPOINT handler'
test_that 'COMMIT in two phases fails if the worker has died' killed_before_commit "$two_phases"
test_that 'a retry gets the replay if the worker has committed, and dies before its reply' killed_before_its_reply
test_that 'a success takes effect if the worker dies between the two phases' killed_between_the_phases

history() { # DATABASE OPTIONS COMMAND...
  local file=$work/$1.jsonl options
  read -ra options <<<"$2"
  PGDATABASE=$1 python3 tests/histories/record.py --citus "${options[@]}" "$file" "${HISTORIES_SECONDS:-1}" "$work" "${@:3}" ||
    not_ok "$1 was recorded"
  test_that "$1: no key has two effects, and all responses make sense" tests/histories/judge.py "$file"
  test_that "$1: planted faults are found" tests/histories/planted.py "$file"
}

# An order is on the worker of its key or on the other one, so a history has commits with one phase and with two.
new_shop one_transaction sku
history one_transaction '' env PGUSER=service "$build/tests/stage_service" ''

new_shop own_commits sku
sql own_commits "SELECT idempotency_configure('takeover_after', '1s'), idempotency_configure('wait_timeout', '200ms')" >/dev/null
install_node_services >/dev/null
start_protocol_proxy 2>"$work/proxy.log"
history own_commits '--own-commits --operator' env PGHOST=127.0.0.1 PGPORT="$port" PGUSER=service node "$work/apps/express/protocol_express.mjs"
