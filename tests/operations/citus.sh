#!/usr/bin/env bash
# Runs the SQL tests of claims and responses, those of waiting, and the HTTP conformance suite on a Citus cluster.
# Called by citus/run.sh, with CITUS="host=... dbname=...": an empty database on the coordinator, which has the extension citus and its workers.
. "$(dirname "$0")/../support/lib.sh"

conninfo=${CITUS:-}
[ -n "$conninfo" ] || { echo 'usage: make check-citus CITUS="host=... dbname=... user=..."' >&2; exit 2; }
sql() { psql --no-psqlrc --quiet --tuples-only --no-align --set ON_ERROR_STOP=1 --dbname "$conninfo" "$@"; }
value() { sql --command "SELECT $1"; }
[ "$(value "count(*) FROM pg_extension WHERE extname = 'citus'")" = 1 ] || { echo 'the database has no extension citus' >&2 && exit 2; }
[ -z "$(value "to_regclass('idempotency_keys')")" ] || { echo 'the database has a table idempotency_keys already; name an empty one' >&2 && exit 2; }

migrations/migrate up "$conninfo"
migrations/migrate up "$conninfo" migrations/citus
principals=01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa,01890a5d-ac96-7b7c-8f89-37c3d0a6c0bb
sql --command "INSERT INTO principals SELECT id::uuid FROM regexp_split_to_table('$principals', ',') AS id"
sql --file tests/regress/helpers.sql
# A worker does not see app.principal, so the test of own commits runs without its part on a policy.
cp -r tests/regress "$work/tests"
sed -i '/^-- The role of the application can do everything, also under a policy/,/DISABLE ROW LEVEL SECURITY/d' "$work"/tests/{sql,expected}/own_commits.*
test_that 'the SQL tests pass' "$(dirname "$("$pg_config" --pgxs)")/../test/regress/pg_regress" --inputdir="$work/tests" --outputdir="$work" --use-existing \
  --host="$(sql --command '\echo :HOST')" --port="$(sql --command '\echo :PORT')" --user="$(value current_user)" --dbname="$(value 'current_database()')" claims request responses settings protocol steps drafts own_commits cookies late_retries \
  mark_first redirects
[ ! -s "$work/regression.diffs" ] || cat "$work/regression.diffs"

sql --command "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, state, expires_at)
  SELECT id, gen_random_uuid(), 'x', sha256('x'), 'completed', now() - interval '1 hour' FROM principals, generate_series(1, 100)"
cleans_up() { sql --command 'CALL idempotency_cleanup(7)' && [ "$(value 'count(*) FROM idempotency_keys')" = 0 ]; }
test_that 'the cleanup deletes expired keys on all servers' cleans_up

sql --file client/examples/orders/schema.sql
for table in orders tokens notes; do
  sql --command "ALTER TABLE $table DROP CONSTRAINT ${table}_pkey, DROP CONSTRAINT ${table}_principal_id_fkey" \
    --command "SELECT create_distributed_table('$table', 'principal_id', colocate_with => 'idempotency_keys')" \
    --command "ALTER TABLE $table ADD PRIMARY KEY (principal_id, id)" \
    --command "ALTER TABLE $table ADD FOREIGN KEY (principal_id) REFERENCES principals (id) ON DELETE CASCADE" >/dev/null
done
"$build/orders_server" --conninfo "$conninfo" --listen 127.0.0.1:0 --demo --threads 64 >"$work/output" &
await_text '^listening on ' "$work/output" >/dev/null
CONFORMANCE_URL=$(sed 's/^listening on //' "$work/output") CONFORMANCE_PRINCIPALS=$principals "$build/tests/conformance_tests" || failed=1
