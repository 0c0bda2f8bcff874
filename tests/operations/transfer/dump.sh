#!/usr/bin/env bash
# Moves the key store by pg_dump and pg_restore to another cluster, in every format. Prints a line per test.
. "$(dirname "$0")/../../support/lib.sh"
. tests/operations/transfer/keys.sh

from=$(tests/support/cluster.sh start "$work/a")
to=$(tests/support/cluster.sh start "$work/b")
bin=$(cat "$work/a/bindir")
psql_on() { psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --output /dev/null --dbname "$@"; }
new_database() { # NAME
  sql "$to" "CREATE DATABASE $1"
  conninfo="$to dbname=$1"
}

sql "$from" 'CREATE DATABASE shop'
fill "$from dbname=shop"
sql "$from" "ALTER DATABASE shop SET idempotency.key_ttl = '1h'"
facts "$from dbname=shop" >"$work/facts"
test_that 'the source has what is compared' has_facts
"$bin/pg_dumpall" --dbname "$from" --roles-only --no-role-passwords | grep -v 'ROLE postgres' >"$work/roles.sql"
test_that 'roles move before the database' psql_on "$to" --file "$work/roles.sql"

moved() { # NAME CONNINFO
  test_that "$1: catalog and rows are the same" same_facts "$2"
  key_store_works "$1" "$2"
}

"$bin/pg_dump" --dbname "$from dbname=shop" >"$work/plain.sql"
new_database plain
test_that 'plain: restores' psql_on "$conninfo" --file "$work/plain.sql"
moved plain "$conninfo"

"$bin/pg_dump" --dbname "$from dbname=shop" --format=custom --file "$work/custom"
new_database custom
test_that 'custom: restores' "$bin/pg_restore" --exit-on-error --dbname "$conninfo" "$work/custom"
moved custom "$conninfo"
# Later rows are replaced.
test_that 'clean: restores over a database in use' "$bin/pg_restore" --exit-on-error --clean --if-exists --dbname "$conninfo" "$work/custom"
moved clean "$conninfo"

"$bin/pg_dump" --dbname "$from dbname=shop" --format=directory --jobs=2 --file "$work/directory"
new_database parallel
test_that 'parallel: restores' "$bin/pg_restore" --exit-on-error --jobs=2 --dbname "$conninfo" "$work/directory"
moved parallel "$conninfo"

# The runner has noted its versions in the new database already.
"$bin/pg_dump" --dbname "$from dbname=shop" --data-only >"$work/data.sql"
new_database data
make_tables "$conninfo"
test_that 'data only: restores into migrated tables' psql_on "$conninfo" --file "$work/data.sql"
moved 'data only' "$conninfo"

"$bin/pg_dump" --dbname "$from dbname=shop" --create >"$work/create.sql"
test_that 'create: makes the database' psql_on "$to" --file "$work/create.sql"
moved create "$to dbname=shop"
test_that 'create: settings of the database come along' is t "$to dbname=shop" \
  "SELECT expires_at - created_at = interval '1h' FROM idempotency_keys WHERE key = '$(key 3)'"

sql "$from" 'CREATE DATABASE other'
sql "$from dbname=other" 'CREATE SCHEMA keys'
fill "$from dbname=other options=-csearch_path=keys"
facts "$from dbname=other options=-csearch_path=keys" >"$work/facts"
test_that 'schema: the extension is in it' grep -qE '^extension\|pg_idempotency\|[0-9.]+\|keys$' "$work/facts"
"$bin/pg_dump" --dbname "$from dbname=other" --format=custom --file "$work/other"
new_database schema
test_that 'schema: restores' "$bin/pg_restore" --exit-on-error --dbname "$conninfo" "$work/other"
moved schema "$conninfo options=-csearch_path=keys"

# A dump of one schema leaves extensions out unless they are named.
"$bin/pg_dump" --dbname "$from dbname=other" --schema=keys --extension=pg_idempotency >"$work/schema.sql"
new_database one_schema
test_that 'one schema: restores with the extension named' psql_on "$conninfo" --file "$work/schema.sql"
moved 'one schema' "$conninfo options=-csearch_path=keys"
