#!/usr/bin/env bash
# All guests share one principal, whose row the foreign key locks. Without that constraint they write no multixacts, their stored keys replay,
# and no update brings it back.
. "$(dirname "$0")/lib.sh"
install_python_packages

foreign_keys="SELECT count(*) FROM pg_constraint WHERE contype = 'f' AND conrelid::regclass::text LIKE 'idempotency_keys%'"
# The commands of the manual.
drop_foreign_key() { # DATABASE
  sql "$1" "SET lock_timeout = '5s'" 'ALTER TABLE idempotency_keys DROP CONSTRAINT idempotency_keys_principal_id_fkey'
}
add_foreign_key() { # DATABASE
  sql "$1" BEGIN 'LOCK TABLE idempotency_keys IN SHARE ROW EXCLUSIVE MODE' \
    'INSERT INTO principals SELECT DISTINCT principal_id FROM idempotency_keys ON CONFLICT DO NOTHING' \
    'ALTER TABLE idempotency_keys ADD FOREIGN KEY (principal_id) REFERENCES principals ON DELETE CASCADE' COMMIT
}

open_as() { echo "idempotency_open($(request_of "'$1'") || '${2:-{\}}')"; } # USER [MEMBERS]
close="idempotency_close(opened.claim, '{\"status\": 204}') AS closed"
request() { echo "SELECT closed.next FROM $(open_as "$@") AS opened, $close"; } # USER [MEMBERS]
replay() { echo "SELECT next, status FROM $(open_as "$@")"; }                   # USER [MEMBERS]

members() { sql postgres CHECKPOINT 'SELECT next_multi_offset FROM pg_control_checkpoint()'; }
# A prepared transaction keeps its locks like a request that is still running.
guests_write() { # MEMBERS DATABASE NAME: 64 guests, all in flight at once
  local before guest requests=() commits=()
  for guest in "$3 "{1..64}; do
    requests+=(BEGIN "$(request "$guest" '{"guest": true}')" "PREPARE TRANSACTION '$guest'")
    commits+=("COMMIT PREPARED '$guest'")
  done
  before=$(members)
  is "$(printf 'commit\n%.0s' {1..64})" "$2" 'SET ROLE service' "${requests[@]}" "${commits[@]}" || return 1
  is "$1" postgres "SELECT $(members) - $before"
}
own_commits_work() { # DATABASE
  local attempt=01890a5d-ac96-4b7c-8f89-37c3d0a6e001 claim
  claim=$(sql "$1" 'SET ROLE service' \
    "SELECT claim FROM $(open_as own "{\"guest\": true, \"tenant\": \"new\", \"attempt\": \"$attempt\"}") WHERE next = 'run'")
  is $'t\nstored\nsend|204' "$1" 'SET ROLE service' BEGIN "INSERT INTO effects (name) VALUES ('own')" \
    "SELECT idempotency_mark(principal_id, key, attempt) FROM json_to_record('$claim') AS claim (principal_id uuid, key uuid, attempt uuid)" COMMIT \
    "SELECT next FROM idempotency_close('$claim', '{\"status\": 204}')" "$(replay own '{"guest": true, "tenant": "new"}')"
}
is_quiet() { # DATABASE: nothing is missing, and nothing gets a warning
  is '' "$1" 'SELECT idempotency_install()' && [ "$(migrations/migrate up "dbname=$1" 2>&1)" = 'nothing to do' ]
}

start_server -c max_prepared_transactions=64 -c autovacuum=off
$release offer "$cluster"
use_packages "$PWD/client"
use_services 3
$release unpack 2.0 "$work/old" migrations/partitioned
sql postgres 'CREATE ROLE service LOGIN'
# The first multixact of a server takes one more member.
sql postgres 'CREATE TABLE locked AS SELECT' BEGIN 'SELECT FROM locked FOR SHARE' 'SAVEPOINT s' 'DELETE FROM locked' COMMIT

for database in extension portable partitioned; do
  new_database "$database"
  install_release "$database" 2.0 "${database/partitioned/extension}"
  load_rows "$database" "$stored/rows.sql"
  sql "$database" "SELECT FROM idempotency_grant('service')" 'GRANT ALL ON effects, effects_id_seq TO service'
  [ "$database" != partitioned ] || sql "$database" "$(sed '/+goose Down/,$d' "$work"/old/migrations/partitioned/*.sql)" >/dev/null

  # The second guest writes two members, and the last one 64.
  test_that "$database: with the foreign key, 64 guests write 2,079 members" guests_write 2079 "$database" before
  drop_foreign_key "$database"
  test_that "$database: the update works without it" migrate_up "$database"
  test_that "$database: an installation misses nothing" is_quiet "$database"
  test_that "$database: the cleanup works" sql "$database" "SET idempotency.partition_interval = '7 days'" 'CALL idempotency_cleanup()'
  test_that "$database: none of them brings it back" is 0 "$database" "$foreign_keys"

  test_that "$database: 64 guests write no member" guests_write 0 "$database" after
  test_that "$database: a guest from before replays" is 'send|204' "$database" "$(replay 'before 1' '{"guest": true}')"
  if [ "$database" = partitioned ]; then # run.sh starts these services for the other two
    PGUSER=service test_that "$database: the guests of format 3 replay, and steps go on" services_replay "$database" "$stored/responses"
  fi
  test_that "$database: a new user runs at once, and replays" is $'commit\nsend|204' "$database" 'SET ROLE service' "$(request new)" "$(replay new)"
  test_that "$database: and gets no row" is 0 "$database" "SELECT count(*) FROM principals WHERE id = idempotency_key('user', 'new')"
  test_that "$database: an unknown principal gets no 401" is commit "$database" "$(request unknown '{"create_principal": false}')"
  test_that "$database: own commits work" own_commits_work "$database"
  test_that "$database: the keys of a deleted principal stay" is 'send|204' "$database" \
    "DELETE FROM principals WHERE id = idempotency_key('guests')" "$(replay 'before 1' '{"guest": true}')"
done

for installation in portable extension; do
  test_that "a switch to $installation works" migrations/migrate "$installation" dbname=extension
  test_that 'and does not bring the foreign key back' is 0 extension "$foreign_keys"
done

# A released migration gives the partitioned table a foreign key, which has to hold for the keys that are there.
partition() { migrations/migrate up dbname=extension migrations/partitioned; }
test_that 'keys without a principal cannot be partitioned' ends_with 1 'violates foreign key constraint' partition
test_that 'they still replay' is 'send|204' extension "$(replay new)"
test_that 'the foreign key can be added again' add_foreign_key extension
test_that 'then they can be partitioned' partition
test_that 'and the foreign key can be dropped again' drop_foreign_key extension
test_that 'no partition keeps it' is 0 extension "$foreign_keys"
