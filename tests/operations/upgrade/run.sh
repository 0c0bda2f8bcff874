#!/usr/bin/env bash
# Updates a database of each release, in both installations. The rows stay as they are and replay,
# the user's objects and privileges survive, and the rest is like a new installation.
# It compiles no old commit: last_release.sh has a server with the old library.
#
#   run.sh [VERSION...]   starts only from these releases
. "$(dirname "$0")/lib.sh"
install_python_packages

# The update takes the expiry from an open case, which operations.cases tests.
rows() { # DATABASE
  sql "$1" 'TABLE principals ORDER BY id' "
    SELECT to_jsonb(k) - CASE response_status WHEN 101 THEN 'expires_at' ELSE '' END
    FROM idempotency_keys AS k ORDER BY principal_id, key"
}

# What an application and its operator have added. 1.0 has neither settings nor idempotency_configure.
add_dependents() { # DATABASE VERSION
  sql "$1" "CREATE TABLE orders (user_id text, owner uuid GENERATED ALWAYS AS (idempotency_key(user_id)) STORED)" \
    "INSERT INTO orders VALUES ('ann')" \
    "CREATE INDEX ON orders (idempotency_fingerprint('POST', '/', user_id))" \
    "CREATE POLICY own ON orders USING (idempotency_key('user', user_id) = current_setting('app.principal')::uuid)" \
    'CREATE VIEW waiting AS SELECT * FROM idempotency_waiting' \
    "CREATE VIEW begun AS SELECT * FROM idempotency_begin(NULL, NULL, 'a', '')" \
    "CREATE FUNCTION idempotency_of_the_application() RETURNS uuid RETURN idempotency_key('a')" \
    'REVOKE ALL ON FUNCTION idempotency_of_the_application FROM PUBLIC' \
    'GRANT EXECUTE ON FUNCTION idempotency_key TO auditor'
  [ "$2" = 1.0 ] || sql "$1" 'REVOKE ALL ON FUNCTION idempotency_configure FROM PUBLIC'
}
dependents() { # DATABASE
  sql "$1" 'TABLE orders' 'TABLE waiting' 'SELECT idempotency_of_the_application()' '\d orders' '\d+ begun' \
    "SELECT 'idempotency_begin'::regproc::oid, 'idempotency_key'::regproc::oid, 'idempotency_waiting'::regclass::oid"
}
has_the_privileges() { # DATABASE VERSION
  local is_configure_public=f
  [ "$2" != 1.0 ] || is_configure_public=t
  is "t|t|f|f|$is_configure_public" "$1" "SELECT
    has_function_privilege('auditor', 'idempotency_key'::regproc, 'EXECUTE'),
    has_function_privilege('service', 'idempotency_begin'::regproc, 'EXECUTE'),
    has_function_privilege('public', 'idempotency_begin'::regproc, 'EXECUTE'),
    has_function_privilege('public', 'idempotency_of_the_application'::regproc, 'EXECUTE'),
    has_function_privilege('public', 'idempotency_configure'::regproc, 'EXECUTE')"
}
dump_has_the_privileges() { # DATABASE VERSION
  new_database "$1_restored" && pg_dump "$1" | psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname "$1_restored" &&
    has_the_privileges "$1_restored" "$2"
}

# As docs/upgrading.md says for those who have no checkout.
update_without_migrate() { # DATABASE extension|portable
  case $2 in
    extension) sql "$1" 'ALTER EXTENSION pg_idempotency UPDATE; SELECT idempotency_install();' ;;
    portable) psql --no-psqlrc --quiet --dbname "$1" --file client/node/schema.sql ;;
  esac && is "$version" "$1" 'SELECT idempotency_version()'
}

begin="SELECT outcome FROM idempotency_begin($principal, '$(key 9)', 'a', sha256('x'))"
refusal_names_the_update() { # DATABASE VERSION
  local hint
  ends_with 1 '55000: the extension pg_idempotency needs an update' sql "$1" "$begin" && grep -F "has version $2," "$work/said" &&
    hint=$(sed -n 's/^HINT: .*run: //p' "$work/said") &&
    ends_with 0 '^started$' sql "$1" BEGIN "$hint" "$begin" ROLLBACK
}
test_before_the_update() { # NAME DATABASE VERSION: the server has the new library
  case $3 in
    1.*) test_that "$1: the new library refuses it, and its hint cures that" refusal_names_the_update "$2" "$3" ;;
    *) test_that "$1: the new library serves it" format_1_replays "$2" ;;
  esac
}

test_update() { # VERSION extension|portable
  local database=$2_${1/./_} name="$2 $1" format
  format=$(format_of "$1")
  new_database "$database"
  install_release "$database" "$1" "$2"
  # Before 2.0, the service has its access as a member of idempotency_app.
  [[ $1 == 1.* ]] || sql "$database" "SELECT FROM idempotency_grant('service')"
  load_rows "$database" tests/formats/1/rows.sql
  [ "$format" = 1 ] || load_rows "$database" "tests/formats/$format/rows.sql"
  [ "$2" = portable ] || test_before_the_update "$name" "$database" "$1"
  rows "$database" >"$work/rows"

  sql postgres "CREATE DATABASE ${database}_copy TEMPLATE $database"
  test_that "$name: migrate up" migrate_up "${database}_copy"
  test_that "$name: definitions, comments and grants are those of a new database" is_like "$2" "${database}_copy"
  test_that "$name: migrate leaves every row unchanged" diff "$work/rows" <(rows "${database}_copy")

  add_dependents "$database" "$1"
  [ "$1" = 1.0 ] || sql "$database" "SELECT idempotency_configure('key_ttl', '30 days')" >/dev/null
  dependents "$database" >"$work/dependents"
  test_that "$name: the update without migrate" update_without_migrate "$database" "$2"
  test_that "$name: it leaves every row unchanged" diff "$work/rows" <(rows "$database")
  test_that "$name: views, policies and indexes stay" diff "$work/dependents" <(dependents "$database")
  test_that "$name: grants and revokes stay" has_the_privileges "$database" "$1"
  test_that "$name: a dump has them" dump_has_the_privileges "$database" "$1"
  [ "$1" = 1.0 ] || test_that "$name: the settings stay" is '30 days' "$database" "SELECT idempotency_setting('key_ttl')"

  test_that "$name: a new user is added" is commit_and_again "$database" 'SET ROLE service' "$add_a_user"
  test_that "$name: the cleanup works" sql "$database" 'CALL idempotency_cleanup()'
  test_that "$name: the keys of format 1 replay" format_1_replays "$database"
  # Services are slow to start, and an updated database is like any other. So in each installation,
  # they replay a format only after the update from the newest release that has it.
  [ "$format" != 1 ] && [ "$format" != "$replayed_format" ] || return 0
  replayed_format=$format
  use_services "$format"
  test_that "$name: the keys of format $format replay" services_replay "$database" "$stored/responses"
}

versions=("$@")
[ $# != 0 ] || mapfile -t versions < <($release versions | grep -vxF "$version" | tac)

start_server
$release offer "$cluster"
use_packages "$PWD/client"
# Each database has the same service, which the updates would otherwise ask about.
sql postgres 'CREATE ROLE auditor' 'CREATE ROLE idempotency_app' 'CREATE ROLE idempotency_worker' \
  'CREATE ROLE service LOGIN IN ROLE idempotency_app' "ALTER ROLE ALL SET idempotency_migrate.keep = '{service}'"
for installation in extension portable; do
  new_database "$installation"
  migrations/migrate "$installation" "dbname=$installation" >/dev/null
  sql "$installation" "SELECT FROM idempotency_grant('service')"
  replayed_format=
  for old in "${versions[@]}"; do test_update "$old" "$installation"; done
done
[ $# = 0 ] || exit 0

use_services "$(format_of "$version")"
for installation in extension portable; do
  sql postgres "CREATE DATABASE ${installation}_today TEMPLATE $installation"
  load_rows "${installation}_today" "$stored/rows.sql"
  test_that "$installation: the keys of this version's format replay" services_replay "${installation}_today" "$stored/responses"
done

# As on a managed server: the installation has a schema of its own, and neither its owner nor the services are superusers.
sql postgres 'CREATE ROLE shop_owner LOGIN'
install_as_package() { PGUSER=shop_owner PGDATABASE=$1 node "$work/node/node_modules/pg-idempotency/src/command.js" install; } # DATABASE
for database in managed managed_new; do
  sql postgres "CREATE DATABASE $database OWNER shop_owner" "ALTER ROLE postgres IN DATABASE $database SET search_path = public, idempotency"
done
install_as_package managed_new >/dev/null 2>&1
sql managed_new "SELECT FROM idempotency_grant('service')"
$release portable 1.3 | sed "1,/^-- The packages run/s/\(new_schema = \)'public'/\1'idempotency'/" |
  psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname managed --username shop_owner
use_services 3
load_rows managed "$stored/rows.sql"
sql managed 'GRANT ALL ON effects, effects_id_seq TO service'
test_that 'managed: a package updates the database' install_as_package managed
# Only a new installation grants these, which add nothing here, where the database's owner has installed.
sql managed "SELECT idempotency_grant('pg_database_owner', purpose) FROM unnest('{service, worker}'::text[]) AS purpose" >/dev/null
test_that 'managed: it is like a new database' is_like managed_new managed
PGUSER=service test_that 'managed: the keys replay for the role of the services' services_replay managed "$stored/responses"

# A service that is updated later still runs its migrations.
functions="SELECT md5(string_agg(oid || ' ' || xmin, ' ' ORDER BY oid)) FROM pg_proc WHERE proname LIKE 'idempotency%'"
before=$(sql portable "$functions")
test_that 'the schema.sql of 1.11 sees that the functions are newer' ends_with 0 'which is newer, so they stay' install_release portable 1.11 portable
test_that 'and leaves them alone' is "$before" portable "$functions"

test_that 'a switch to the extension names the dependents' \
  ends_with 1 'view public.waiting depends on' migrations/migrate extension dbname=portable_1_11
test_nothing 'it does not suggest CASCADE' "$(grep CASCADE "$work/said")"

# An application may have its own function under each of our names.
names=$(sql portable "SELECT array_agg(DISTINCT proname) FROM pg_proc WHERE proname LIKE 'idempotency%' AND proname <> 'idempotency_check_completed'")
for installation in extension portable; do
  new_database "overloaded_$installation"
  install_release "overloaded_$installation" 1.11 "$installation"
  sql "overloaded_$installation" "DO \$\$ DECLARE name text; BEGIN
    FOREACH name IN ARRAY '$names'::text[] LOOP EXECUTE format('CREATE FUNCTION %I(point, point) RETURNS integer RETURN 1', name); END LOOP;
  END \$\$"
  test_that "$installation: overloads of the application do not stop an update" update_without_migrate "overloaded_$installation" "$installation"
done

# The server still has the files of an earlier release.
control=$cluster/root$("$pg_config" --sharedir)/extension/pg_idempotency.control
new_database old_files
install_release old_files 1.11 extension
sed -i "s/^default_version = .*/default_version = '1.11'/" "$control"
test_that 'setup does not call an old extension updated' ends_with 1 'Install the files of version' migrations/migrate setup old_files --no-job
sed -i "s/^default_version = .*/default_version = '$version'/" "$control"

new_database taken
install_release taken 1.4 extension
sql taken "CREATE FUNCTION idempotency_prolong_cases(ttl interval) RETURNS bigint RETURN 7"
test_that "an update does not take over another's function" ends_with 1 'not a member of extension' sql taken 'ALTER EXTENSION pg_idempotency UPDATE'

test_that 'an update leaves the search path alone' is 'mine, public' extension_1_11_copy 'SET search_path = mine, public' BEGIN \
  'DROP EXTENSION pg_idempotency' "CREATE EXTENSION pg_idempotency VERSION '1.11'" 'ALTER EXTENSION pg_idempotency UPDATE' 'SHOW search_path' ROLLBACK
test_that 'a session notices when old functions take the place of new ones' ends_with 1 'needs an update' sql extension_1_11_copy \
  "SELECT idempotency_save_final($principal, '$(key 8)', 'a', sha256('x'), 422)" \
  'DROP EXTENSION pg_idempotency' "CREATE EXTENSION pg_idempotency VERSION '1.11'" "$begin"
