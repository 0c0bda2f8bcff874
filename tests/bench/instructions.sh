#!/usr/bin/env bash
# Counts the instructions that the server runs for a request, in each way of instructions.py. Prints a table with thousands per request.
# Run it by hand: tests/bench/instructions.sh [REQUESTS [PATTERN-OF-WAYS]]. PROFILES=FOLDER keeps the files of callgrind.
# With check [PATTERN-OF-WAYS], it fails if a ratio to SQL by hand is over 5 percent above that in
# instructions.json. With record [PATTERN-OF-WAYS], it writes the ratios there.
. "$(dirname "$0")/../support/lib.sh"
install_python_packages

tests/support/packages.sh valgrind >&2
start_server
new_database extension migrations
new_database portable
migrations/migrate portable dbname=portable >/dev/null
# A superuser would skip the privilege check of each function in each expression.
sql postgres 'CREATE ROLE counted LOGIN'
for database in extension portable; do
  sql "$database" 'CREATE TABLE effects (id uuid DEFAULT gen_random_uuid(), note text)' \
    'CREATE TABLE inbox (consumer text, id text, at timestamptz DEFAULT now(), PRIMARY KEY (consumer, id))' \
    "INSERT INTO principals VALUES (idempotency_key('messages'))" \
    "INSERT INTO principals SELECT lpad(to_hex(n), 32, '0')::uuid FROM generate_series(1, 100) AS n" \
    "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, state, response_status, expires_at)
      SELECT id, gen_random_uuid(), 'orders.create', sha256('x'), 'completed', 204, now() + '1 day' FROM principals, generate_series(1, 100)" \
    "INSERT INTO principals SELECT gen_random_uuid() FROM generate_series(1, 5000)" ANALYZE \
    'CREATE SCHEMA tenant_0' 'CREATE SCHEMA tenant_1' 'GRANT USAGE ON SCHEMA tenant_0, tenant_1 TO PUBLIC' \
    'GRANT ALL ON effects, inbox TO counted' "SELECT FROM idempotency_grant('counted')"
done
bin=$(cat "$cluster/bindir")
stop_server() { tests/support/cluster.sh as "$cluster" "$bin/pg_ctl" --pgdata="$cluster/data" --mode=fast --wait stop >/dev/null; }
stop_server

# A session calls these two functions around its requests.
tests/support/cluster.sh as "$cluster" valgrind --tool=callgrind --callgrind-out-file="$cluster/counts.%p" \
  --zero-before=pg_postmaster_start_time --dump-before=pg_conf_load_time \
  "$bin/postgres" -D "$cluster/data" -k "$cluster" -c listen_addresses= -c autovacuum=off -c fsync=off -c synchronous_commit=off \
  -c shared_preload_libraries= >>"$cluster/log" 2>&1 &
until pg_isready --quiet; do
  kill -0 $! || { tail "$cluster/log" && exit 1; }
  sleep 0.2
done
if [[ ${1:-} == check || ${1:-} == record ]]; then
  python3 tests/bench/instructions.py "$cluster/counts" 40 "${2:-.}" "$1" || failed=1
else
  python3 tests/bench/instructions.py "$cluster/counts" "${1:-100}" "${2:-.}"
fi
stop_server
wait
[ -z "${PROFILES:-}" ] || cp "$cluster"/counts.*.[1-4] "$PROFILES"
