#!/usr/bin/env bash
# Databases with the SQL of each released version get this one, in both installations. Every stored key replays, and the result is like a new installation.
# It compiles no old commit, because the stored rows are in tests/released.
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
has_installation() { # DATABASE VERSION extension|portable
  is "$2|$3" "$1" "SELECT idempotency_version(), CASE count(*) WHEN 0 THEN 'portable' ELSE 'extension' END FROM pg_extension WHERE extname = 'pg_idempotency'"
}
test_old_schema() { # NAME DATABASE VERSION
  ! has_history || test_that "$1: its schema.sql still runs" psql --no-psqlrc --quiet --dbname "$2" --file "$(schema_of "$3")"
}
shows_a_form() { # of the service at $url
  curl --silent "$url/form" | grep -c 'name="idempotency_key"'
}
forms_have_the_field() { [ "$(with_each_service "$1" shows_a_form | xargs)" = '1 1 1' ]; } # DATABASE

start_server
test_that 'a new installation runs one script' test -s "$cluster/root$("$pg_config" --sharedir)/extension/pg_idempotency--$version.sql"
use_packages "$PWD/client"
use_services 1.2
for installation in extension portable; do
  new_database "$installation"
  migrations/migrate "$installation" "dbname=$installation" >/dev/null
  for old in 1.0 1.2; do
    database=${installation}_${old/./_} name="$installation $old"
    install_released "$database" "$old" "$installation"
    store "$database"
    if [ "$old" = 1.2 ]; then
      create_effects "$database"
      psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname "$database" --file "$stored/rows.sql" >/dev/null
      sql "$database" "SELECT idempotency_configure('key_ttl', '30 days')" >/dev/null
    fi
    test_that "$name: migrate up" update "$database"
    test_that "$name: every key replays the same response" replays "$database"
    test_that "$name: the application may go on" begins "$database" 'SET ROLE idempotency_app'
    test_that "$name: definitions, comments and grants are those of a new database" is_like "$installation" "$database"
    test_that "$name: the cleanup works" sql "$database" 'CALL idempotency_cleanup()'
  done
  test_that "$name: the settings stay" is '30 days' "$database" "SELECT idempotency_setting('key_ttl')"
  test_that "$name: redirects, forms and uploads replay, and steps go on" goes_on "$database" "$stored/responses"
done
test_that 'the forms of 1.2 have their field' forms_have_the_field extension

# The services have a role of their own. The SQL-only installation belongs to a role that cannot create the extension, as on a managed server.
use_services 1.3
sql postgres 'CREATE ROLE service LOGIN IN ROLE idempotency_app' 'CREATE ROLE shop_owner LOGIN'
declare -A installer=([extension]=postgres [portable]=shop_owner)
declare -A usual_schema=([extension]=public [portable]=idempotency)
for installation in extension portable; do
  for schema in public idempotency; do
    all_combinations || [ "$schema" = "${usual_schema[$installation]}" ] || continue
    has_history || [ "$installation/$schema" = extension/public ] || continue
    database=${installation}_1_3_$schema fresh=${installation}_$schema name="$installation 1.3 in $schema" owner=${installer[$installation]}
    sql postgres "CREATE DATABASE $database OWNER $owner" "CREATE DATABASE $fresh OWNER $owner"
    PGUSER=$owner install_as_package "$database" "$installation" "$schema" 1.3
    PGUSER=$owner install_this_version "$fresh" "$installation" "$schema" >/dev/null 2>&1
    # Only the statements of this script have the schema in their search path.
    for each in "$database" "$fresh"; do sql postgres "ALTER ROLE postgres IN DATABASE $each SET search_path = public, $schema"; done
    test_that "$name: it is installed" has_installation "$database" 1.3 "$installation"
    store "$database"
    create_effects "$database"
    sql "$database" 'GRANT ALL ON effects, effects_id_seq TO service' "SELECT idempotency_configure('key_ttl', '30 days')" >/dev/null
    psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname "$database" --file "$stored/rows.sql" >/dev/null

    PGUSER=$owner PGOPTIONS='-c search_path=public' test_that "$name: the update" install_this_version "$database" "$installation" "$schema"
    test_that "$name: it has this version" has_installation "$database" "$version" "$installation"
    test_that "$name: definitions, comments and grants are those of a new database" is_like "$fresh" "$database"
    # A service that is updated later still runs its migrations.
    PGUSER=$owner test_old_schema "$name" "$database" 1.3
    test_that "$name: and changes nothing" is_like "$fresh" "$database"
    test_that "$name: the settings stay" is '30 days' "$database" "SELECT idempotency_setting('key_ttl')"
    test_that "$name: a new user is added" is commit_and_again "$database" 'SET ROLE service' "$add_a_user"
    test_that "$name: the cleanup works" sql "$database" 'CALL idempotency_cleanup()'
    test_that "$name: every key replays the same response" replays "$database"
    PGUSER=service test_that "$name: tenants, guests, bytes, forms and uploads replay, and steps go on" goes_on "$database" "$stored/responses"
  done
done

for old in 1.4 1.5 1.7 1.8; do
  use_services "$old"
  for installation in extension portable; do
    has_history || [ "$installation" = extension ] || continue
    database=${installation}_$release name="$installation $old"
    new_database "$database"
    install_as_package "$database" "$installation" public "$old"
    test_that "$name: it is installed" has_installation "$database" "$old" "$installation"
    store "$database"
    create_effects "$database"
    psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname "$database" --file "$stored/rows.sql" >/dev/null
    test_that "$name: the update" install_this_version "$database" "$installation" public
    test_old_schema "$name" "$database" "$old"
    test_that "$name: definitions, comments and grants are those of a new database" is_like "$installation" "$database"
    test_that "$name: a new user is added" is commit_and_again "$database" 'SET ROLE service' "$add_a_user"
    test_that "$name: every key replays the same response" replays "$database"
    test_that "$name: the responses of its services replay, and payments go on or stay unknown" goes_on "$database" "$stored/responses"
  done
done

# No update begins at the current version, so its keys go into a new installation.
current_keys_replay() { # extension|portable
  local database=${1}_current
  new_database "$database" && migrations/migrate "$1" "dbname=$database" &&
    create_effects "$database" &&
    psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname "$database" --file "$stored/rows.sql" &&
    goes_on "$database" "$stored/responses"
}
if [ -d "tests/released/$version/stored" ]; then
  use_services "$version"
  for installation in extension portable; do
    test_that "$installation $version: its stored keys replay" current_keys_replay "$installation"
  done
fi

recorded_keys_replay() {
  mkdir "$work/recorded"
  tests/operations/upgrade/record.sh 1.5 "$work/recorded" &&
    new_database recorded migrations && create_effects recorded &&
    psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname recorded --file "$work/recorded/rows.sql" &&
    use_services 1.5 && goes_on recorded "$work/recorded/responses"
}
test_that 'record.sh: the keys that it has recorded replay' recorded_keys_replay

# The comparison sees each kind of difference.
for change in "COMMENT ON FUNCTION idempotency_begin IS 'x'" 'GRANT EXECUTE ON FUNCTION idempotency_begin TO PUBLIC' 'ALTER FUNCTION idempotency_stats COST 1'; do
  sql postgres 'DROP DATABASE IF EXISTS changed' 'CREATE DATABASE changed TEMPLATE extension'
  sql changed "$change"
  test_that "a difference is seen: $change" ends_with 1 '^>' is_like extension changed
done
define() { # DATABASE EXPRESSION
  sql "$1" "CREATE OR REPLACE FUNCTION idempotency_sample() RETURNS text LANGUAGE sql AS \$\$
    SELECT $2
  \$\$"
}
for database in old_body new_body; do new_database "$database"; done
for quote in "'" "\$query\$"; do
  define old_body "$quote -- old $quote"
  define new_body "$quote -- new $quote"
  test_that "a difference is seen: after -- in $quote" ends_with 1 '^>' is_like old_body new_body
  define new_body "$quote -- old $quote -- why"
  test_that "a comment after $quote is no difference" is_like old_body new_body
done
