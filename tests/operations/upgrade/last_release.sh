#!/usr/bin/env bash
# A server that runs the last release, which comes from git and is compiled, gets this version. Its
# keys replay at each stage, and its pooled sessions and its services go on.
. "$(dirname "$0")/lib.sh"
install_python_packages

last=$($release versions | grep -vxF "$version" | tail -n 1)
old=$work/old

start_old_server() {
  $release unpack "$last" "$old" extension client sql migrations tests/support
  make -s -j "$(nproc)" -C "$old/extension" INSTRUMENT=-O0 PG_CONFIG="$pg_config"
  cluster=$work/c
  "$old/tests/support/cluster.sh" start "$cluster" >/dev/null
  export PGHOST=$cluster PGPORT=5432 PGUSER=postgres PGDATABASE=postgres
}

# A pool keeps its sessions, which have loaded the old library or planned the old functions.
declare -A pooled
open_pooled_session() { # DATABASE
  local input
  exec {input}> >(exec psql --no-psqlrc --quiet --tuples-only --no-align --dbname "$1" >"$work/pooled-$1" 2>&1)
  pooled[$1]=$input
}
in_pooled_session() { # DATABASE SQL: prints what the session answers
  local mark=$SRANDOM
  echo "SELECT 'from $mark'; $2; SELECT 'to $mark';" >&"${pooled[$1]}"
  await_text "^to $mark\$" "$work/pooled-$1" >/dev/null
  sed "0,/^from $mark$/d; /^to $mark$/d" "$work/pooled-$1"
}
pooled_session_says() { diff <(echo "$1") <(in_pooled_session "$2" "$3"); } # EXPECTED DATABASE SQL
# One session claims a key with own commits, and an older one closes it.
two_versions_serve_one_request() { # DATABASE
  local request claim
  request="$(request_of "'both'") || jsonb_build_object('create_principal', false)"
  sql "$1" "INSERT INTO principals VALUES (idempotency_key('user', 'both'))"
  claim=$(sql "$1" "SELECT claim FROM idempotency_open($request || jsonb_build_object('attempt', gen_random_uuid()))")
  pooled_session_says stored "$1" "SELECT next FROM idempotency_close('$claim', '{\"status\": 204}')" &&
    is 'send|204' "$1" "SELECT next, status FROM idempotency_open($request)"
}

open_and_close="SELECT closed.next FROM idempotency_open($(request_of "$principal")) AS opened, idempotency_close(opened.claim, '{\"status\": 204}') AS closed"
replay="SELECT outcome, response_status FROM idempotency_begin($principal, '$(key 1)', 'orders.create', sha256('x'))"
calls="$replay; BEGIN; $open_and_close; ROLLBACK; BEGIN; $add_a_user; ROLLBACK"
answers=$'replay|201\ncommit\ncommit_and_again'

start_old_server
use_packages "$old/client"
use_services "$(format_of "$last")"
for database in plain portable; do
  new_database "$database"
  "$old/migrations/migrate" "$([ "$database" = portable ] && echo portable || echo up)" "dbname=$database" >/dev/null
  load_rows "$database" tests/formats/1/rows.sql
  with_each_service "$database" requests down >"$work/first-$database"
done
sql postgres 'CREATE DATABASE not_updated TEMPLATE plain' 'CREATE DATABASE partitioned TEMPLATE plain'
"$old/migrations/migrate" up dbname=partitioned "$old/migrations/partitioned" >/dev/null
for database in plain portable; do
  open_pooled_session "$database"
  test_that "$database: a pooled session works" pooled_session_says "$answers" "$database" "$calls"
done

make -s -C extension PG_CONFIG="$pg_config" DESTDIR="$cluster/root" install >/dev/null
test_that 'before the update, the old packages work with the new library' services_replay not_updated "$work/first-plain"
test_that 'before the update, the cleanup works' sql partitioned 'CALL idempotency_cleanup()'

new_database fresh migrations
for database in plain partitioned portable; do
  test_that "$database: migrate up" migrate_up "$database"
  test_that "$database: the keys of format 1 replay" format_1_replays "$database"
  test_that "$database: the cleanup works" sql "$database" 'CALL idempotency_cleanup()'
  [ "$database" = portable ] || test_that "$database: the functions are those of a new database" is_like fresh "$database"
done
test_that 'the old packages work with the new extension' services_replay partitioned "$work/first-plain"
test_that 'the old packages work with the new SQL-only installation' services_replay portable "$work/first-portable"
use_packages "$PWD/client"
test_that 'the new packages replay the keys of the old ones' services_replay plain "$work/first-plain"

for database in plain portable; do
  test_that "$database: a pooled session goes on" pooled_session_says "$answers" "$database" "$calls"
  test_that "$database: it closes the claim of a new session" two_versions_serve_one_request "$database"
done
migrations/migrate portable dbname=plain >/dev/null
test_that 'it goes on after a switch to the SQL-only installation' pooled_session_says "$answers" plain "$calls"
for database in plain portable; do echo '\quit' >&"${pooled[$database]}"; done

# A release that has a new format records it with this script.
recorded_keys_replay() {
  mkdir "$work/recorded" && tests/formats/record.sh 4_text_keys "$work/recorded" &&
    new_database recorded migrations && load_rows recorded "$work/recorded/rows.sql" &&
    use_services 4_text_keys && services_replay recorded "$work/recorded/responses"
}
test_that 'record.sh: the keys that it has recorded replay' recorded_keys_replay
