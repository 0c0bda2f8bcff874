#!/usr/bin/env bash
# The application has policies, views and indexes that depend on our functions. An update of the
# SQL-only installation keeps them, and replaces the functions in place.
. "$(dirname "$0")/../../support/lib.sh"

version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" sql/extension/pg_idempotency.control)
install_released() { # VERSION
  database=shop_${1/./_}
  new_database "$database"
  if [ -e "tests/released/$1/portable.sql" ]; then
    sed -s '/+goose Down/,$d' migrations/0000[12]_*.sql | cat - "tests/released/$1/portable.sql"
  else
    cat "tests/released/$1/client/node/schema.sql"
  fi | psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname "$database" >/dev/null
}
# The extension has each function that programs can use. 1.0 had a key_of_header for itself.
documented="SELECT oid FROM pg_proc WHERE proname IN (SELECT name FROM documented)
  AND oid::regprocedure::text <> 'idempotency_key_of_header(text)'"
add_dependents() {
  sql "$database" "CREATE TABLE documented AS SELECT unnest('{$names}'::name[]) AS name" \
    'CREATE TABLE orders (user_id bigint)' \
    "CREATE INDEX ON orders (idempotency_key('user', user_id::text))" \
    "CREATE POLICY own ON orders USING (idempotency_key('user', user_id::text) = current_setting('app.principal')::uuid)" \
    'CREATE VIEW waiting AS SELECT * FROM idempotency_waiting' \
    "CREATE VIEW begun AS SELECT * FROM idempotency_begin(NULL, NULL, 'a', '')" \
    "CREATE VIEW inner_function AS SELECT idempotency_canonical_json('1')" \
    'GRANT EXECUTE ON FUNCTION idempotency_key TO PUBLIC' 'GRANT EXECUTE ON FUNCTION idempotency_stats TO pg_monitor'
}
state() {
  sql "$database" "SELECT oid, proowner FROM pg_proc WHERE oid IN (SELECT oid FROM before) ORDER BY oid" \
    "SELECT has_function_privilege('public', 'idempotency_key(text[])', 'EXECUTE'),
      has_function_privilege('pg_monitor', 'idempotency_stats()', 'EXECUTE')" \
    'SELECT count(*) FROM pg_policy' 'SELECT * FROM waiting' 'SELECT * FROM inner_function' '\d orders' '\d begun'
}

start_server
names=$(sed -nE 's/^CREATE (FUNCTION|PROCEDURE) (@extschema@\.)?(idempotency_[a-z_]+).*/\3/p' sql/{pg_idempotency,stats,schedule}.sql | paste -s -d ,)
for folder in tests/released/[0-9]*; do
  old=${folder##*/}
  [ "$old" != "$version" ] || continue
  install_released "$old"
  add_dependents
  sql "$database" "CREATE TABLE before AS $documented"
  state >"$work/before"
  test_that "$old: migrate up beside a policy, an index and views" migrations/migrate up "dbname=$database"
  test_that "$old: the functions are new" is "$version" "$database" 'SELECT idempotency_version()'
  test_that "$old: they are the same objects, with their grants and dependents" diff "$work/before" <(state)
done

# Services of 1.3 run their own SQL, which reads the version from the text of idempotency_version().
functions="SELECT md5(string_agg(oid || ' ' || xmin, ' ' ORDER BY oid)) FROM pg_proc WHERE proname LIKE 'idempotency%'"
before=$(sql "$database" "$functions")
test_that 'a service of 1.3 sees that the functions are newer' ends_with 0 'which is newer, so they stay' \
  psql --no-psqlrc --quiet --dbname "$database" --file tests/released/1.3/client/node/schema.sql
test_that 'a service of 1.3 leaves the functions alone' is "$before" "$database" "$functions"

# A switch has to drop the functions.
test_that 'a switch to the extension names the dependents' \
  ends_with 1 'view public.waiting depends on' migrations/migrate extension "dbname=$database"
test_nothing 'it does not suggest CASCADE' "$(grep CASCADE "$work/said")"
