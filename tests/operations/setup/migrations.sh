#!/usr/bin/env bash
# Tests of migrations/migrate: what it applies, and what it refuses.
. "$(dirname "$0")/../../support/lib.sh"

PATH=$("$pg_config" --bindir):$PATH # psql starts three times as fast without the wrapper of Debian
migrate=migrations/migrate
next=0
next_database() { database=shop_$((++next)) && new_database "$database"; } # an empty one
# Makes $folder, a copy of the migrations to change.
copy() {
  folder="$work/my migrations"
  rm -rf "$folder" && mkdir "$folder" && cp migrations/*.sql migrations/migrations.sha256 "$folder"
}

start_server
next_database
test_that up_applies_every_migration_but_those_to_opt_in_to [ "$($migrate up "dbname=$database" | cut -c 1-13)" = "$(printf 'applied 0000%s\n' 1 2 3)" ]
test_that up_again_has_nothing_to_do [ "$($migrate up "dbname=$database")" = 'nothing to do' ]
test_that up_leaves_the_history_of_goose_to_the_application is '' "$database" "SELECT to_regclass('goose_db_version')"
test_that response_bodies_are_compressed_with_lz4 is l "$database" \
  "SELECT attcompression FROM pg_attribute WHERE attrelid = 'idempotency_keys'::regclass AND attname = 'response_body'"
sql "$database" 'DROP EXTENSION pg_idempotency'
test_that up_applies_again_what_was_taken_back [ "$($migrate up "dbname=$database")" = 'applied 00003_functions.sql' ]

next_database
$migrate up "dbname=$database" >/dev/null
sql "$database" 'CREATE TABLE idempotency_keys_default ()'
test_that a_failing_migration_stops ends_with 1 '00004_partitioned_keys.sql failed' $migrate up "dbname=$database" migrations/partitioned
test_that it_leaves_nothing is r "$database" "SELECT relkind FROM pg_class WHERE relname = 'idempotency_keys'"

next_database
$migrate up "dbname=$database" >/dev/null
test_that down_takes_back_the_last_migration [ "$($migrate down "dbname=$database")" = 'took back 00003_functions.sql' ]
test_that status_shows_what_is_pending [ "$($migrate status "dbname=$database")" = $'applied 00001_principals.sql\napplied 00002_idempotency_keys.sql\npending 00003_functions.sql' ]
$migrate down "dbname=$database" >/dev/null && $migrate down "dbname=$database" >/dev/null
test_that down_undoes_up is '||0' "$database" "
  SELECT to_regclass('idempotency_keys'), to_regclass('principals'), count(*) FROM pg_extension WHERE extname = 'pg_idempotency'"
test_that down_stops_at_the_first ends_with 1 'no migration is applied' $migrate down "dbname=$database"
test_that up_works_after_down $migrate up "dbname=$database"

next_database
$migrate up "dbname=$database" >"$work/first" &
second_runner() { $migrate up "dbname=$database" >"$work/second"; }
test_that two_runners_at_once_take_turns second_runner
test_that both_succeed wait $!
test_that they_apply_each_migration_once [ "$(cat "$work/first" "$work/second" | grep -c '^applied')" = 3 ]

# Only our own migrations run, wherever they are.
next_database
refuses_the_folder() { # NAME FILE
  local verb
  for verb in up down status; do
    test_that "${verb}_refuses_$1" ends_with 1 "$2 is not a migration of pg_idempotency" $migrate $verb "dbname=$database" "$folder"
  done
  test_that "the_refusal_of_$1_names_goose" grep 'goose -dir' "$work/said"
}
copy && echo 'CREATE TABLE extra ();' >>"$folder/00001_principals.sql"
refuses_the_folder a_changed_file 00001_principals.sql
copy && cp migrations/partitioned/*.sql "$folder" && sed 's/principals/seats/' migrations/00001_*.sql >"$folder/00004_seats.sql"
refuses_the_folder a_file_of_the_application 00004_seats.sql
cp -r sql "$work" && cp migrations/{migrate,*.sh} "$folder"
test_that a_copy_of_migrate_refuses_it_too ends_with 1 '00004_seats.sql is not' "$folder/migrate" up "dbname=$database"
test_that nothing_has_run_then is '' "$database" "SELECT to_regclass('principals')"

# A checkout on Windows converts the files, and some editors add a byte order mark.
copy && cp migrations/partitioned/*.sql "$folder"
sed -i 's/$/\r/; 1s/^/\xef\xbb\xbf/' "$folder"/*.sql
test_that up_reads_crlf_and_a_byte_order_mark ends_with 0 '^applied 00004_partitioned' $migrate up "dbname=$database" "$folder"
test_that down_reads_them_too ends_with 0 '^took back 00004_partitioned' $migrate down "dbname=$database" "$folder"

rules=tests/static/migrations.sh
copy && echo '-- changed' >>"$folder/00001_principals.sql" && $rules lock "$folder"
test_that lint_refuses_a_changed_file_also_after_lock ends_with 1 '^> .*00001_principals.sql' $rules lint "$folder"
copy && rm "$folder/00003_functions.sql"
test_that lint_refuses_a_lost_file ends_with 1 '^< .*00003_functions.sql' $rules lint "$folder"
copy && sed 's/principals/others/' "$folder/00001_principals.sql" >"$folder/00004_others.sql"
test_that lint_refuses_an_unlocked_file ends_with 1 'make migrations-lock' $rules lint "$folder"
$rules lock "$folder" >/dev/null
test_that lock_adds_a_line diff <(sed '$d' "$folder/migrations.sha256") migrations/migrations.sha256
test_that lint_accepts_a_locked_file $rules lint "$folder"

lint_refuses() { # NAME TEXT: in what is in the folder, once it is locked
  rm "$folder/migrations.sha256"
  $rules lock "$folder" >/dev/null
  test_that "lint_refuses_$1" ends_with 1 "$2" $rules lint "$folder"
}
copy && mv "$folder"/0000{2,4}_idempotency_keys.sql && lint_refuses a_gap 'the number 2'
copy && cp "$folder"/00001_{principals,again}.sql && lint_refuses a_number_twice 'the number 2'
copy && mv "$folder"/00003_{f,F}unctions.sql && lint_refuses a_capital 'lower case'
copy && sed -i '/goose Down/d' "$folder/00001_principals.sql" && lint_refuses a_missing_section 'goose Down'
copy && sed -i '1i -- +goose NO TRANSACTION' "$folder/00001_principals.sql" && lint_refuses no_transaction 'in a transaction'
copy && mkdir "$folder/opt_in" && cp "$folder/00001_principals.sql" "$folder/opt_in/00002_again.sql"
lint_refuses a_number_twice_in_two_folders 'the number 3'

next_database
$migrate up "dbname=$database" >/dev/null
test_that up_applies_a_folder_that_is_named [ "$($migrate up "dbname=$database" migrations/partitioned)" = 'applied 00004_partitioned_keys.sql' ]
test_that the_functions_in_plpgsql_refuse_partitions ends_with 1 'Only the extension maintains partitions' $migrate portable "dbname=$database"
next_database
$migrate portable "dbname=$database" >/dev/null
test_that they_cannot_be_partitioned_later ends_with 1 'only the extension maintains partitions' $migrate up "dbname=$database" migrations/partitioned
test_that lint_accepts_ours make migrations-lint

next_database
sql "$database" 'CREATE ROLE "Shop" LOGIN' "ALTER DATABASE $database OWNER TO \"Shop\""
test_that a_role_without_the_extension_gets_a_hint ends_with 1 'run: migrate portable' $migrate up "dbname=$database user=Shop password=s3cret"
test_nothing the_hint_has_no_password "$(grep s3cret "$work/said")"

# New functions are not for PUBLIC in this database.
sql "user=Shop dbname=$database" 'ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC'
$migrate portable "dbname=$database user=Shop" >/dev/null
sql "$database" "INSERT INTO principals VALUES ('00000000-0000-7000-8000-000000000001')" 'CREATE ROLE service' 'CREATE ROLE stranger'
serves() { # ROLE: it calls each function that a library needs
  local request="'00000000-0000-7000-8000-000000000001', '01890a5d-ac96-7b7c-8f89-37c3d0a6c001'"
  is $'\n\nt\n400' "$database" "SET ROLE $1" BEGIN "SELECT status FROM idempotency_find_request($request)" \
    "SELECT status FROM idempotency_begin_request($request, 'a', idempotency_fingerprint('POST', '/', '{\"a\": [1.5]}'))" \
    "SELECT stored FROM idempotency_end_with_headers($request, 200, '<p>', headers => '{\"Content-Type\": \"text/html\"}')" \
    "SELECT status FROM idempotency_begin_request(idempotency_key('user'), 'no key', 'a', sha256(''))" COMMIT
}
sql "user=Shop dbname=$database" "SELECT FROM idempotency_grant('service')"
test_that the_application_needs_no_default_privileges serves service

# Owners, privileges and settings stay when the functions are replaced.
sql "$database" 'GRANT TRUNCATE ON idempotency_keys TO service' 'GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO service WITH GRANT OPTION' \
  'GRANT SELECT ON idempotency_waiting TO service' 'ALTER DEFAULT PRIVILEGES FOR ROLE "Shop" GRANT EXECUTE ON FUNCTIONS TO stranger' \
  "CREATE FUNCTION idempotency_of_the_application() RETURNS void LANGUAGE sql AS ''"
privileges() {
  sql "$database" "SELECT oid::regprocedure::text, proowner::regrole, unnest(proacl)::text FROM pg_proc WHERE proname LIKE 'idempotency%'
    UNION SELECT relname, relowner::regrole, unnest(relacl)::text FROM pg_class WHERE relname LIKE 'idempotency%' ORDER BY 1, 3"
}
updates_and_keeps_privileges() {
  privileges >"$work/before" &&
    sql "$database" "COMMENT ON FUNCTION idempotency_version IS 'the hash of an older version'" &&
    ends_with 0 'replaced the functions' $migrate up "dbname=$database user=Shop" && privileges | diff "$work/before" -
}
test_that an_update_keeps_owners_and_privileges updates_and_keeps_privileges
sql "$database" 'ALTER FUNCTION idempotency_delete_expired OWNER TO postgres'
test_that the_cleanup_says_what_to_do_about_another_owner refuses 'Run migrations/migrate up' "$database" 'CALL idempotency_cleanup()'
test_that that_replaces_the_functions ends_with 0 'replaced the functions' $migrate up "dbname=$database user=Shop"
test_that and_the_cleanup_works_again sql "user=Shop dbname=$database" 'CALL idempotency_cleanup()'

settings="SELECT idempotency_setting('key_ttl'), idempotency_setting('key_format'), idempotency_setting('error_url')"
sql "user=Shop dbname=$database" "SELECT idempotency_configure('key_ttl', '30 days'), idempotency_configure('key_format', 'uuid'),
  idempotency_configure('error_url', 'https://example.com/?it''s={code}')" 'REVOKE ALL ON FUNCTION idempotency_configure FROM PUBLIC' >/dev/null
for installation in extension portable extension portable; do
  test_that "migrate_names_the_change_to_$installation" ends_with 0 "those of the ${installation/portable/SQL-only installation}\$" $migrate "$installation" "dbname=$database"
  test_that "settings_survive_the_change_to_$installation" is "30 days|uuid|https://example.com/?it's={code}" "$database" "$settings"
  test_that "privileges_survive_the_change_to_$installation" serves service
  test_that "a_revoked_privilege_stays_revoked_in_$installation" is f "$database" "SELECT has_function_privilege('public', 'idempotency_configure(text, text)', 'EXECUTE')"
done
sql "user=Shop dbname=$database" "SELECT idempotency_configure('key_ttl', '60 days')" >/dev/null
test_that the_owner_can_change_them_afterwards is '60 days' "$database" "SELECT idempotency_setting('key_ttl')"

# The functions are replaced while clients use keys: each of their transactions commits, after a retry at most.
next_database
$migrate up "dbname=$database" >/dev/null
psql --no-psqlrc --quiet --dbname "$database" --file tests/regress/helpers.sql
cat >"$work/request.sql" <<'SQL'
\set n random(1, 1000000000)
BEGIN;
SELECT (start(:n) = 'started') AS started \gset
\if :started
SELECT finish(:n);
\endif
COMMIT;
SQL
"$(cat "$cluster/bindir")/pgbench" --no-vacuum --client 8 --max-tries 100 --time 600 --file "$work/request.sql" "$database" >"$work/pgbench" 2>&1 &
clients=$!
keys_grow() {
  local enough=$(($(sql "$database" 'SELECT count(*) FROM idempotency_keys') + 100))
  becomes t "$database" "SELECT count(*) > $enough FROM idempotency_keys"
}
replace_functions() {
  local installation
  for installation in portable extension portable extension; do
    keys_grow && $migrate "$installation" "dbname=$database" && keys_grow || return 1
  done
}
test_that replaces_the_functions_while_keys_are_in_use replace_functions
test_nothing every_client_is_still_there "$(grep -i -e error -e aborted "$work/pgbench")"
kill -INT "$clients"
test_that a_stored_response_survives_that is 'replay 204' "$database" "SELECT start(n) FROM (SELECT substr(key::text, 25)::integer AS n FROM idempotency_keys LIMIT 1) AS k"
for arguments in '' down up portable 'up a --schema' 'up a --shema b' 'script a' lock lint \
  setup 'setup a b' 'setup a --service' 'setup a --dry-run' 'up a --no-job' remove; do
  # shellcheck disable=SC2086
  test_that "usage: migrate $arguments" ends_with 2 usage $migrate $arguments
done
