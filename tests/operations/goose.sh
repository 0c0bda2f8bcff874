#!/usr/bin/env bash
# Installs with goose, as docs/operating.md shows it. Called by tests/run.sh.
. "$(dirname "$0")/../support/lib.sh"

command -v go >/dev/null || tests/support/packages.sh golang-go
version=v3.30.2
[[ $(go env GOVERSION) != go1.19* ]] || version=v3.15.1 # Debian 12 cannot build today's goose
GOBIN=$work/bin CGO_ENABLED=0 go install \
  -tags no_clickhouse,no_libsql,no_mssql,no_mysql,no_sqlite3,no_vertica,no_ydb \
  "github.com/pressly/goose/v3/cmd/goose@$version"
PATH=$work/bin:$PATH

start_server
# This role cannot create the extension, as on a managed server.
sql postgres 'CREATE ROLE owner LOGIN CREATEROLE'
shown=$(tests/support/manual.py example goose-migration)

new_project() { # OWNER
  export PGUSER=postgres
  sql postgres 'DROP DATABASE IF EXISTS shop' "CREATE DATABASE shop OWNER $1"
  export PGUSER=$1
  rm -rf "$work/project"
  mkdir -p "$work/project/db"
  cp -r migrations sql "$work/project"
}
in_project() { env --chdir="$work/project" bash -e -c "$1"; } # COMMANDS
# Stores a status for one key, unless that key has one.
first_status_is() { # EXPECTED STATUS
  local key="idempotency_key('a')"
  is "$1" shop 'SET search_path = idempotency' \
    "INSERT INTO principals VALUES ($key) ON CONFLICT DO NOTHING" \
    "SELECT response_status FROM idempotency_save_final($key, $key, 'a', sha256(''), $2)"
}
extensions="SELECT count(*) FROM pg_extension WHERE extname = 'pg_idempotency'"
our_files='goose -dir migrations -table idempotency_goose_version postgres dbname=shop'

new_project owner
test_that 'our files need the extension' \
  ends_with 1 '00003_functions.sql' in_project "$our_files up"
new_project owner
test_that 'the migration needs its annotations' \
  ends_with 1 42601 in_project "$(grep -v Statement <<<"$shown")"

for owner in owner postgres; do
  new_project "$owner"
  test_that "the migration installs as $owner" in_project "$shown"
  test_that "only a superuser gets the extension: $owner" \
    is "$([ "$owner" = postgres ] && echo 1 || echo 0)" shop "$extensions"
  test_that "it stores a response as $owner" first_status_is 404 404
  test_that "another migration updates as $owner" \
    ends_with 0 'OK .*00043' in_project "${shown/00042/00043}"
  test_that "goose goes down as $owner" in_project 'goose -dir db postgres dbname=shop down-to 0'
  test_that "the response is still there as $owner" first_status_is 404 409
done

new_project postgres
test_that 'our files go up with the extension' in_project "$our_files up"
test_that 'migrate finds them applied' \
  ends_with 0 '^applied 00003' migrations/migrate status dbname=shop
test_that 'our files go down' in_project "$our_files down-to 0"
test_that 'the extension is gone' is 0 shop "$extensions"
