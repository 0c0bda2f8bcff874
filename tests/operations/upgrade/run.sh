#!/usr/bin/env bash
# Databases with the SQL of each released version get this one, in both editions. Every stored key replays, and the result is like a new installation.
# Called by tests/run.sh. It needs no old commit: the rows that version 1.2 stored are in tests/released.
. "$(dirname "$0")/lib.sh"

goose_table='CREATE TABLE goose_db_version (id serial PRIMARY KEY, version_id bigint, is_applied boolean, tstamp timestamp DEFAULT now())'

# The migrations never change. Only the functions that the third one installs do.
install_released() { # DATABASE VERSION extension|portable
  local functions="CREATE EXTENSION pg_idempotency VERSION '$2';"
  [ "$3" = extension ] || functions="\\\\i tests/released/$2/portable.sql"
  new_database "$1"
  sed -s "/+goose Down/,\$d; s|^CREATE EXTENSION .*|$functions|" migrations/0000[1-3]_*.sql | psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname "$1"
  sql "$1" "$goose_table" 'INSERT INTO goose_db_version (version_id, is_applied) SELECT generate_series(0, 3), true'
}
shows_a_form() { # of the service at $url
  curl --silent "$url/form" | grep -c 'name="idempotency_key"'
}
forms_have_the_field() { [ "$(with_each_service "$1" shows_a_form | xargs)" = '1 1 1' ]; } # DATABASE

start_server
test_that 'a new installation runs one script' test -s "$cluster/root$("$pg_config" --sharedir)/extension/pg_idempotency--$version.sql"
use_packages "$PWD/client"
for edition in extension portable; do
  new_database "$edition"
  migrations/migrate "$edition" "dbname=$edition" >/dev/null
  for old in 1.0 1.2; do
    database=${edition}_${old/./_} name="$edition $old"
    install_released "$database" "$old" "$edition"
    store "$database"
    if [ "$old" = 1.2 ]; then
      create_effects "$database"
      psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname "$database" --file "$stored/rows.sql" >/dev/null
      sql "$database" "SELECT idempotency_configure('key_ttl', '30 days')" >/dev/null
    fi
    test_that "$name: migrate up" update "$database"
    test_that "$name: every key replays the same response" replays "$database"
    test_that "$name: the application may go on" begins "$database" 'SET ROLE idempotency_app'
    test_that "$name: definitions, comments and grants are those of a new database" is_like "$edition" "$database"
    test_that "$name: the cleanup works" sql "$database" 'CALL idempotency_cleanup()'
  done
  test_that "$name: the settings stay" is '30 days' "$database" "SELECT idempotency_setting('key_ttl')"
  test_that "$name: redirects, forms and uploads replay, and steps go on" goes_on "$database" "$stored/responses"
done
test_that 'the forms of 1.2 have their field' forms_have_the_field extension

# The comparison sees each kind of difference.
for change in "COMMENT ON FUNCTION idempotency_begin IS 'x'" 'GRANT EXECUTE ON FUNCTION idempotency_begin TO PUBLIC' 'ALTER FUNCTION idempotency_stats COST 1'; do
  sql postgres 'DROP DATABASE IF EXISTS changed' 'CREATE DATABASE changed TEMPLATE extension'
  sql changed "$change"
  test_that "a difference is seen: $change" ends_with 1 '^>' is_like extension changed
done
