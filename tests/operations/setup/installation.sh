#!/usr/bin/env bash
# Tests of the installation beside an application: its tables, its history, its privileges, and a
# schema of our own.
. "$(dirname "$0")/../../support/lib.sh"
install_python_packages

PATH=$("$pg_config" --bindir):$PATH # psql starts three times as fast without the wrapper of Debian
next=0
next_database() { # STATEMENT...: the application has run them
  database=shop_$((++next))
  sql postgres "CREATE DATABASE $database"
  [ $# = 0 ] || sql "$database" "$@" >/dev/null
}
migrate() { migrations/migrate "$1" "dbname=$database" "${@:2}"; }
given() { migrate "$@" >"$work/given" 2>&1 || { not_ok "$database: migrate $*" && cat "$work/given"; }; }
prints() { ends_with 0 '' "${@:2}" && diff <(echo "$1") "$work/said"; } # TEXT COMMAND...
uninstall() {
  while migrate down >"$work/given" 2>&1; do :; done
  grep -q 'no migration is applied' "$work/given" || { not_ok "$database: migrate down" && cat "$work/given"; }
}
run_script() { psql --no-psqlrc --quiet --dbname "$database" --file "$work/schema.sql"; }

principal="'00000000-0000-7000-8000-000000000001'"
request="$principal, '01890a5d-ac96-7b7c-8f89-37c3d0a6c001', 'a', sha256('x')"
as_service() { # EXPECTED SCHEMA STATEMENT...
  is "$1" "$database" "SELECT FROM $2.idempotency_grant('service')" 'SET ROLE service' "${@:3}"
}
# With the documented grant alone, and nothing on the search path.
stores() { # SCHEMA
  as_service $'commit_and_again\nreplay|422' "$1" "SET search_path = ''" \
    "SELECT next FROM $1.idempotency_open(
      jsonb_build_object('user', $principal, 'key', $principal, 'action', 'a', 'fingerprint', repeat('0', 64)))" \
    "SELECT outcome, response_status FROM $1.idempotency_save_final($request, 422)"
}
replays() { # SCHEMA
  is 'replay|422' "$database" 'SET ROLE service' \
    "SELECT outcome, response_status FROM $1.idempotency_begin($request)"
}
opens_for_a_new_user() { # NEXT
  as_service "$1" public 'SET client_min_messages = error' "SELECT next FROM idempotency_open(
    jsonb_build_object('user', gen_random_uuid(), 'key', $principal, 'action', 'a', 'fingerprint', repeat('0', 64)))"
}
restores_and_replays() { # SCHEMA
  local dumped=$database
  next_database
  pg_dump "$dumped" | psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname "$database" &&
    replays "$1" && prints 'nothing to do' migrate up
}
tables() { # DATABASE
  pg_dump --schema-only --no-privileges --table principals --table idempotency_keys "$1" |
    grep -v -e '^.\(un\)\?restrict ' -e '^$'
}
has_the_tables_of() { tables "$1" >"$work/tables" && tables "$database" | diff "$work/tables" -; } # DATABASE
goose_table='CREATE TABLE goose_db_version (
  id serial PRIMARY KEY, version_id bigint, is_applied boolean, tstamp timestamp DEFAULT now())'
record='INSERT INTO goose_db_version (version_id, is_applied)'
history_is() { # VERSIONS: those that were taken back are negative
  is "$1" "$database" "SELECT string_agg(CASE WHEN is_applied THEN '' ELSE '-' END || version_id,
    ' ' ORDER BY id) FROM goose_db_version"
}

start_server
sql postgres 'CREATE ROLE service'
migrations/migrate script >"$work/schema.sql"

# As goose installs.
next_database "$goose_table" "$record VALUES (0, true)"
for number in 1 2 3; do
  sql "$database" "$(sed '/+goose Down/,$d' migrations/0000"$number"_*.sql)" "$record VALUES ($number, true)" >/dev/null
done
by_goose=$database
given up
test_that after_an_update_the_application_adds_principals opens_for_a_new_user commit_and_again
given up migrations/partitioned
given down migrations/partitioned
given down
given up
uninstall
test_that migrate_leaves_the_history_of_goose_alone history_is '0 1 2 3'
sql "$database" "$(sed -s '/+goose Down/,$d' migrations/*.sql)" >/dev/null
test_that install_adds_nothing_to_the_migrations is '' "$database" 'SELECT idempotency_install()'

# Without a checkout.
next_database 'CREATE EXTENSION pg_idempotency'
test_that without_tables_the_hint_names_the_function refuses 'SELECT public.idempotency_install();' \
  "$database" "SELECT idempotency_begin($request)"
test_that install_says_what_it_does ends_with 0 '^created the table public.idempotency_keys$' \
  sql "$database" 'SELECT idempotency_install()'
test_that install_makes_the_tables_of_the_migrations has_the_tables_of "$by_goose"
test_that install_is_enough stores public
test_that install_again_changes_nothing is '' "$database" 'SELECT idempotency_install()'
test_that migrate_understands_install prints 'nothing to do' migrate up
test_that a_dump_after_install_has_the_keys restores_and_replays public

# A broken installation.
sql "$database" "ALTER DATABASE $database SET idempotency.key_ttl = 'two days'"
test_that up_fails_with_a_wrong_setting ends_with 1 'two days' migrate up
sql "$database" "ALTER DATABASE $database RESET ALL" \
  'ALTER TABLE idempotency_keys DROP CONSTRAINT idempotency_keys_pkey'
test_that up_fails_without_the_primary_key ends_with 1 'does not work' migrate up
test_nothing it_does_not_say_nothing_to_do "$(grep 'nothing to do' "$work/said")"
sql "$database" 'DROP TABLE idempotency_keys'
test_that up_creates_a_lost_table prints 'applied 00002_idempotency_keys.sql
created the table public.idempotency_keys
gave public.idempotency_keys to idempotency_owner' migrate up
given portable
sql "$database" 'DROP FUNCTION idempotency_end_with_headers'
test_that up_creates_a_lost_function ends_with 0 '^replaced the functions' migrate up
sql "$database" 'DROP TABLE idempotency_keys'
given up
test_that up_creates_a_lost_table_with_its_trigger refuses IK002 "$database" \
  "INSERT INTO principals VALUES ($principal) ON CONFLICT DO NOTHING" \
  "SELECT idempotency_begin($request)"

# The history of the application.
for version in 3 7; do
  next_database "$goose_table" "$record SELECT generate_series(0, $version), true"
  given up
  test_that "up_installs_beside_goose_at_version_$version" stores public
  given down
  test_that "goose_stays_at_version_$version" history_is "$(seq -s ' ' 0 "$version")"
done

# The principals of the application.
next_database 'CREATE TABLE principals (id uuid PRIMARY KEY)' "INSERT INTO principals VALUES ($principal)"
given up
test_that principals_that_fit_are_adopted refuses 23503 "$database" \
  "SELECT idempotency_begin(gen_random_uuid(), ${request#*, })"
test_that nobody_gets_to_insert_into_them opens_for_a_new_user send
uninstall
test_that down_keeps_them is '1|' "$database" \
  "SELECT count(*), to_regclass('idempotency_keys') FROM principals"

next_database
given up
sql "$database" 'ALTER TABLE principals ADD name text'
given up
test_that nor_into_principals_that_were_extended opens_for_a_new_user send
uninstall
test_that down_keeps_principals_that_were_extended is 0 "$database" 'SELECT count(*) FROM principals'

# Comments can change, and a dump can lack them.
for installation in extension portable; do
  next_database
  given "$installation"
  sql "$database" "COMMENT ON TABLE principals IS 'No personal data.'"
  test_that "$installation: principals are ours with another comment" opens_for_a_new_user commit_and_again
  pg_dump --no-comments "$database" >"$work/dump.sql"
  next_database "\\i $work/dump.sql"
  test_that "$installation: and after a dump without comments" opens_for_a_new_user commit_and_again
done

next_database 'CREATE TABLE principals (id serial PRIMARY KEY)'
test_that principals_that_do_not_fit_get_a_warning ends_with 0 'has no foreign key' run_script
test_that keys_work_beside_them as_service replay public \
  "SELECT outcome FROM idempotency_save_final($request, 422)"

# The keys of the application.
own_keys="CREATE TABLE idempotency_keys AS SELECT 'theirs' AS key, now() - interval '1 day' AS expires_at"
has_own_keys() { is theirs "$database" 'SELECT key FROM public.idempotency_keys'; }
next_database "$own_keys"
for installation in extension portable; do
  test_that "$installation: other keys are refused, and the hint names a schema" \
    ends_with 1 'with --schema' migrate "$installation"
done
test_that that_leaves_nothing is '' "$database" "SELECT to_regclass('principals')"
test_that down_does_not_take_them_for_ours ends_with 1 'no migration is applied' migrate down
given up --schema idempotency
test_that a_schema_is_the_way_out stores idempotency
uninstall
test_that down_keeps_the_keys_of_the_application has_own_keys
for installation in extension portable; do
  next_database
  given "$installation"
  sql "$database" 'DROP TABLE idempotency_keys' "$own_keys"
  test_that "$installation: the cleanup refuses other keys" refuses IK005 "$database" 'CALL idempotency_cleanup()'
  test_that "$installation: they are still there" has_own_keys
done

next_database "$(sed -s '/+goose Down/,$d' migrations/0000[12]_*.sql)" 'COMMENT ON TABLE idempotency_keys IS NULL'
test_that down_drops_no_keys_that_were_adopted ends_with 1 'has not created the table' migrate down

next_database 'CREATE TABLE idempotency_settings (secret text)'
test_that settings_of_the_application_are_refused ends_with 1 'is not a table of pg_idempotency' migrate portable

# The functions of the application.
next_database "CREATE FUNCTION idempotency_problem() RETURNS integer LANGUAGE sql AS 'SELECT 1'"
given up
given down
test_that down_keeps_a_function_with_a_name_of_ours is 1 "$database" 'SELECT idempotency_problem()'
sql "$database" 'ALTER FUNCTION idempotency_problem RENAME TO idempotency_before'
given portable
sql "$database" "CREATE FUNCTION idempotency_after() RETURNS integer LANGUAGE sql AS 'SELECT 1'"
given down
test_that down_removes_all_of_ours_and_nothing_else is 'idempotency_after idempotency_before' "$database" "
  SELECT string_agg(name, ' ' ORDER BY name)
  FROM (SELECT proname FROM pg_proc UNION ALL SELECT typname FROM pg_type) AS objects (name)
  WHERE name LIKE 'idempotency%' AND name NOT IN ('idempotency_keys', 'idempotency_settings')"

for object in "FUNCTION idempotency_version() RETURNS text RETURN 'ours'" 'TYPE idempotency_next AS (id integer)'; do
  next_database "CREATE $object"
  test_that "an installation takes no object of the application: $object" \
    ends_with 1 'with --schema' migrate portable
done

# A schema of our own.
for installation in extension portable; do
  next_database
  given "$installation" --schema 'Key store'
  test_that "$installation: works in a schema" stores '"Key store"'
  test_that "$installation: public stays empty" is 0 "$database" \
    "SELECT count(*) FROM pg_depend WHERE refobjid = 'public'::regnamespace"
  test_that "$installation: a dump of it has the keys" restores_and_replays '"Key store"'
  test_that "$installation: the 400 for another key tells a client nothing of the schema" is '400|f' "$database" \
    "SELECT status, body ~ 'Key store|SELECT' FROM \"Key store\".idempotency_find_request($principal, 'order-7')"
  test_that "$installation: the hint for a wrong setting names the schema" refuses 'SELECT "Key store".idempotency_configure(' \
    "$database" "SET idempotency.key_ttl = 'long'" "SELECT \"Key store\".idempotency_setting('key_ttl')"
done
test_that a_second_installation_is_refused ends_with 1 'is in the schema Key store' migrate up --schema other
run_script
test_that the_script_finds_the_schema is '' "$database" "SELECT to_regclass('idempotency_keys')"
given extension
given up migrations/partitioned
test_that partitions_work_in_a_schema is t "$database" \
  "SET idempotency.partition_interval = '7d'" 'CALL "Key store".idempotency_cleanup()' \
  "SELECT count(*) > 2 FROM pg_partition_tree('\"Key store\".idempotency_keys') WHERE isleaf"
test_that the_keys_outlive_all_that replays '"Key store"'
given down migrations/partitioned
uninstall
test_that down_empties_the_schema is 0 "$database" \
  "SELECT count(*) FROM pg_class WHERE relnamespace = '\"Key store\"'::regnamespace AND relname !~ 'settings'"

next_database
given extension --schema before
sql "$database" 'ALTER SCHEMA before RENAME TO after'
test_that the_extension_works_in_a_renamed_schema stores after
next_database
given portable --schema before
sql "$database" 'ALTER SCHEMA before RENAME TO after'
test_that up_repairs_the_sql_only_installation_in_a_renamed_schema ends_with 0 '^replaced the functions' migrate up
test_that it_works_there stores after
test_that it_finds_requests_there is 401 "$database" "SELECT status FROM after.idempotency_find_request(gen_random_uuid(), $principal)"

next_database 'CREATE SCHEMA extensions' 'CREATE EXTENSION pg_idempotency SCHEMA extensions'
given up
test_that the_tables_go_where_the_extension_is stores extensions

next_database
test_that a_schema_that_would_end_a_string_is_refused ends_with 1 'cannot use the schema' migrate portable --schema "it's"
migrations/migrate portable "postgresql+psycopg:///$database?schema=of_url" >/dev/null
test_that a_url_can_name_the_schema stores of_url

# As a driver sends it: one string, in the transaction of a migration, by a role that owns the database.
next_database 'CREATE ROLE owner LOGIN' "ALTER DATABASE shop_$((next + 1)) OWNER TO owner"
migrations/migrate template >"$work/template.sql"
test_that the_template_has_one_placeholder [ "$(grep -o @schema@ "$work/template.sql")" = @schema@ ]
by_driver() { # [ROLE]
  python3 - "dbname=$database user=${1:-owner}" "$work/template.sql" <<'PYTHON'
import sys
import psycopg

with psycopg.connect(sys.argv[1]) as connection, open(sys.argv[2]) as template:
    connection.execute(template.read().replace("@schema@", "idempotency"))
    print(connection.execute("SHOW search_path").fetchone()[0])
PYTHON
}
test_that a_driver_runs_the_template_and_keeps_its_search_path prints '"$user", public' by_driver
test_that the_template_installs stores idempotency
has_extension="SELECT count(*) FROM pg_extension WHERE extname = 'pg_idempotency'"
test_that the_template_needs_no_privilege_for_the_extension is 0 "$database" "$has_extension"
# The comment names the installed build, and only a replacement of the functions brings it back.
comment="SELECT obj_description('idempotency.idempotency_version'::regproc, 'pg_proc')"
of_this_build=$(sql "$database" "$comment")
sql "$database" "COMMENT ON FUNCTION idempotency.idempotency_version IS 'Installed build: an older one'"
by_driver >/dev/null
test_that the_template_updates is "$of_this_build" "$database" "$comment"
test_that the_keys_outlive_that_update replays idempotency

sql "$database" "CREATE OR REPLACE FUNCTION idempotency.idempotency_version() RETURNS text
  LANGUAGE sql AS \$\$SELECT '99.100'\$\$" 'COMMENT ON FUNCTION idempotency.idempotency_version IS NULL' \
  "ALTER DOMAIN idempotency.idempotency_installed_version
    RENAME CONSTRAINT \"$(sql "$database" 'SELECT idempotency.idempotency_version()')\" TO \"99.100\""
by_driver >/dev/null
test_that an_older_template_keeps_newer_functions is 99.100 "$database" 'SELECT idempotency.idempotency_version()'
test_that the_template_refuses_a_superuser_here ends_with 1 'Connect as owner' by_driver postgres
next_database
given portable
by_driver postgres >/dev/null
test_that the_template_keeps_the_installation_that_it_finds is 0 "$database" "$has_extension"

# Without its list of objects, only the functions and types tell that this is an installation.
finds() { # KIND
  diff <(echo "$1") <(sql "$database" "SET idempotency_migrate.new_schema = ''" BEGIN '\i sql/installer/find.sql' \
    'SHOW idempotency_migrate.installed')
}
next_database
given portable
sql "$database" 'DROP FUNCTION idempotency_objects' 'DROP TYPE idempotency_begin_result CASCADE'
test_that an_installation_that_has_lost_objects_is_found finds portable
next_database "CREATE FUNCTION idempotency_objects() RETURNS text LANGUAGE sql AS \$\$SELECT 'idempotency_begin'\$\$"
test_that a_function_of_the_application_is_not_an_installation finds none

next_database
by_driver postgres >/dev/null
test_that the_template_takes_the_extension_if_it_can is 1 "$database" "$has_extension"
test_that the_template_installs_the_extension_whole stores idempotency

# The services of this database connect as the owner of the tables, who does not own the schema.
next_database 'REVOKE ALL ON SCHEMA public FROM PUBLIC' 'GRANT USAGE, CREATE ON SCHEMA public TO owner'
test_that a_schema_of_somebody_else_is_no_obstacle migrations/migrate portable "dbname=$database user=owner"
test_that the_grant_says_what_it_cannot_give_there refuses 'you may not grant USAGE ON SCHEMA public' \
  "dbname=$database user=owner" "SELECT idempotency_grant('service')"
