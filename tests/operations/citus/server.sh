# What the extension has to do differently when the rows are on workers. Sourced by run.sh, with its cluster.
# shellcheck shell=bash disable=SC2154

database=server
new_citus_database "$database"
distribute_keys "dbname=$database" >/dev/null
who=01890a5d-ac96-7b7c-8f89-37c3d0a6c0cc
sql "$database" "INSERT INTO principals VALUES ('$who')" \
  'CREATE TABLE visits (owner uuid, n integer)' \
  "SELECT create_distributed_table('visits', 'owner', colocate_with => 'idempotency_keys')" \
  "INSERT INTO visits VALUES ('$who', 0)" \
  'CREATE ROLE shop LOGIN' "SELECT FROM idempotency_grant('shop')" 'GRANT ALL ON visits TO shop' >/dev/null
shop="dbname=$database user=shop" # Citus has a connection for each role

new_request() { # [MEMBERS]: sets $request
  request=$(sql "$database" "SELECT jsonb_build_object('user', '$who', 'action', 'visit', 'fingerprint', repeat('ab', 32),
    'key', overlay(gen_random_uuid()::text PLACING '7' FROM 15)) || '{${1:-}}'")
}
# Runs the request with this handler. Prints what close says, or the SQLSTATE of an error.
handle() { # HANDLER RESPONSE [BEFORE-THE-SAVEPOINT]
  psql --no-psqlrc --quiet --tuples-only --no-align --set ON_ERROR_STOP=1 --set VERBOSITY=sqlstate --dbname "$shop" 2>&1 <<SQL | sed 's/.*ERROR: *//'
BEGIN;
SELECT claim FROM idempotency_open('$request') \gset
${3:-}
SAVEPOINT handler;
$1 \g /dev/null
SELECT next, next = 'commit' AS commits FROM idempotency_close(:'claim', '$2') \gset
\if :commits
COMMIT;
\endif
\echo :next
SQL
}
closes_with() { [ "$(handle "${@:2}" | tee /dev/stderr)" = "$1" ]; } # EXPECTED HANDLER RESPONSE [BEFORE-THE-SAVEPOINT]
retry_gets() { is "$1" "$shop" BEGIN "SELECT coalesce(status::text, next) FROM idempotency_open('$request')" ROLLBACK; }

redirect='{"status": 303, "headers": {"Location": "/done"}}'
page='{"status": 200, "headers": {"Content-Type": "text/html"}}'
stores() { # HANDLER
  new_request && closes_with commit "$1" "$redirect" && retry_gets 303 &&
    new_request && closes_with commit "$1" "$page" && retry_gets 200 &&
    new_request && closes_with IK004 "$1" '{"status": 307, "headers": {"Location": "/there"}}'
}
frees() { # HANDLER
  new_request && closes_with commit "$1" "$page" && retry_gets run
}
marks() { # EXPECTED STATEMENT [BEGIN]
  local claim
  new_request "\"attempt\": \"$who\""
  claim=$(sql "$shop" "SELECT format('%L, %L', claim ->> 'principal_id', claim ->> 'key') FROM idempotency_open('$request')")
  [ "$(sql "$shop" "${3:-BEGIN}" "$2" "SELECT idempotency_mark($claim, '$who')" COMMIT | tail -n 1)" = "$1" ]
}
# One message, as a driver sends several statements of a handler.
after_rollback() { new_request && "$1" "$2" "$shop" BEGIN "SELECT FROM idempotency_open('$request')" "ROLLBACK; $3"; }

read="SELECT n FROM visits WHERE owner = '$who' LIMIT 1"
insert="INSERT INTO visits VALUES ('$who', 0)"
test_write() { # NAME STATEMENT
  test_that "a redirect or page after $1 on a worker is stored" stores "$2"
  test_that "own commits: $1 on a worker marks the key" marks t "$2"
  test_that "$1 on a worker cannot commit after the handler's ROLLBACK" after_rollback refuses IK007 "$2"
}
test_write INSERT "$insert"
test_write 'an UPDATE within WITH' "WITH changed AS (UPDATE visits SET n = n + 1 WHERE owner = '$who' RETURNING n) SELECT * FROM changed"
shop=$database test_write COPY "COPY visits (owner) FROM PROGRAM 'echo $who'" # which needs a superuser
test_that 'a page after a read leaves the key free' frees "$read"
test_that 'own commits: a read does not mark the key' marks f "$read"
test_that "a read can follow the handler's ROLLBACK" after_rollback is 0 "SELECT 0 FROM ($read) AS visit"

joins_through() { # NODE [ROLE]
  new_request "\"user\": \"new $*\""
  is commit_and_again "$(on "$1" "$database") user=${2:-shop}" "SELECT next FROM idempotency_open('$request')" && retry_gets run
}
test_that 'a new user is added' joins_through coordinator
test_that 'a new user is added through a worker' joins_through worker1
sql "$database" 'CREATE ROLE lesser LOGIN' "SELECT FROM idempotency_grant('lesser')" 'REVOKE INSERT ON principals FROM lesser'
test_that 'a role without INSERT on principals adds one too' joins_through coordinator lesser
test_that 'a concurrent request may have been faster' is t "$database" 'SET ROLE shop' "SELECT idempotency_add_principal('$who')"

undone='{"status": 422, "undone": true}'
new_request
test_that 'an error is not stored with a write that remains on a worker' closes_with IK007 "$insert" "$undone"
test_that 'it is after ROLLBACK TO, also with a write before the savepoint' closes_with commit "$insert; ROLLBACK TO handler" "$undone" "$insert;"

sql "$database" "CREATE FUNCTION visit(who uuid) RETURNS void LANGUAGE plpgsql AS 'BEGIN INSERT INTO visits VALUES (who, 0); END'" \
  "SELECT create_distributed_function('visit(uuid)', 'who', colocate_with => 'visits', force_delegation => true)" >/dev/null
test_that 'a redirect or page after a delegated function is stored' stores "SELECT visit('$who')"
test_that 'own commits: a delegated function marks the key' marks t "SELECT visit('$who')"
test_that 'own commits: a read-only transaction does not' marks f "$read" 'BEGIN READ ONLY'
sql "$database" 'DROP FUNCTION visit'

# A second session, which stays in its transaction until it is told otherwise.
coproc first { psql --no-psqlrc --quiet --tuples-only --no-align --dbname "$shop"; }
in_first() { # SQL
  local line
  printf '%s\n' "$1" '\echo done' >&"${first[1]}"
  while read -r -u "${first[0]}" line && [ "$line" != 'done' ]; do :; done
}
soon="SET idempotency.wait_timeout = '50ms'"
new_request
in_first "BEGIN; SELECT claim FROM idempotency_open('$request') \gset"
test_that 'a concurrent retry gets its 409 after wait_timeout' \
  is 409 "$database" "$soon" "SET statement_timeout = '60s'" "SELECT status FROM idempotency_open('$request')"
test_that 'and also with a lock_timeout of its role' \
  is 409 "$database" "SET lock_timeout = '50ms'" "SET statement_timeout = '60s'" "SELECT status FROM idempotency_open('$request')"
sql "$database" "SET idempotency.wait_timeout = '10min'" "SELECT status FROM idempotency_open('$request')" >"$work/retry" &
retry=$!
test_that 'idempotency_waiting shows a retry and whom it waits for' becomes 1 "$database" 'SELECT cardinality(blocked_by) FROM idempotency_waiting'
in_first "SELECT FROM idempotency_close(:'claim', '{\"status\": 201}'); COMMIT;"
wait "$retry"
test_that 'a retry that waits gets the first response' grep -x 201 "$work/retry"
in_first "BEGIN; SELECT FROM idempotency_open('$request');"
test_that 'a replay does not wait for another one' is 201 "$database" "$soon" "SELECT status FROM idempotency_open('$request')"
echo '\quit' >&"${first[1]}"

erases() { is 1 "$shop" "SELECT bool_or(erased > 0)::integer FROM idempotency_erase('$who')" && retry_gets run; }
test_that 'an erased request runs again' erases

test_that 'a transaction with many keys holds few locks' is 32 "$database" BEGIN \
  "DO \$\$ BEGIN PERFORM idempotency_begin('$who', gen_random_uuid(), 'a', sha256('a')) FROM generate_series(1, 100); END \$\$" \
  "SELECT count(*) FROM pg_locks WHERE locktype = 'userlock' AND pid = pg_backend_pid()" ROLLBACK
