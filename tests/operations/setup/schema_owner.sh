#!/usr/bin/env bash
# A superuser installs, and the role of the application owns the database, and so the schema public.
# That role can rename the schema and replace our objects in it. None of its code may run as the
# superuser, or as the role that owns our tables.
. "$(dirname "$0")/../../support/lib.sh"

next=0
install() { # extension|portable [FOLDER]
  database=shop_$((++next))
  sql postgres "CREATE DATABASE $database OWNER shop"
  migrations/migrate "$1" "dbname=$database" >/dev/null
  [ $# = 1 ] || migrations/migrate up "dbname=$database" "$2" >/dev/null
  # The planner runs an immutable function in an index, so even a read of such a table is enough.
  as shop 'CREATE SCHEMA own' 'GRANT USAGE ON SCHEMA own TO PUBLIC' "
    CREATE FUNCTION own.report() RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS \$\$
    BEGIN
      RAISE WARNING 'code of the shop runs as %', CURRENT_USER;
      RETURN true;
    END \$\$" "
    CREATE FUNCTION own.on_write() RETURNS trigger LANGUAGE plpgsql AS \$\$
    BEGIN
      PERFORM own.report();
      RETURN NULL;
    END \$\$"
}
as() { sql "dbname=$database user=$1" "${@:2}"; } # ROLE STATEMENT...
plant() {                                         # TABLE COLUMNS
  as shop "CREATE TABLE $1 ($2)" "CREATE INDEX ON $1 ((1)) WHERE own.report()" \
    "CREATE TRIGGER report AFTER INSERT OR DELETE ON $1 EXECUTE FUNCTION own.on_write()" 2>/dev/null
}
columns='principal_id uuid, key uuid, action text, request_sha256 bytea, state text,
  response_status smallint, response_body jsonb, resource_id uuid, created_at timestamptz,
  expires_at timestamptz, PRIMARY KEY (principal_id, key)'
# Puts a schema with tables of the shop in the place of ours, which is then called installed.
swap_schema() {
  as shop 'ALTER SCHEMA public RENAME TO installed' 'CREATE SCHEMA public' 'GRANT USAGE ON SCHEMA public TO PUBLIC'
  plant public.principals 'id uuid PRIMARY KEY'
  plant public.idempotency_keys "$columns, FOREIGN KEY (principal_id) REFERENCES public.principals"
}
# The command can fail, but it has to get as far as the text says.
gains_nothing() { # TEXT COMMAND...
  "${@:2}" >"$work/said" 2>&1 || true
  cat "$work/said"
  grep -qe "$1" "$work/said" && ! grep -qE 'runs as (postgres|idempotency_owner)' "$work/said"
}
id="'01890a5d-ac96-7b7c-8f89-37c3d0a6c001'"
request="jsonb_build_object('user', $id, 'key', $id, 'action', 'a', 'fingerprint', repeat('0', 64))"
expired="(principal_id, key, action, request_sha256, expires_at)
  VALUES ($id, 'ffffffff-0000-7000-8000-000000000000', 'a', '', now() - interval '1 minute')"

start_server
sql postgres 'CREATE ROLE shop LOGIN'

install extension
sql "$database" 'REVOKE INSERT ON principals FROM pg_database_owner' # so the extension adds as the owner
swap_schema
as shop "CREATE FUNCTION public.idempotency_own_principals() RETURNS regclass
  RETURN 'installed.principals'::regclass"
test_that 'extension: a new principal, after another schema has got the name of ours' \
  gains_nothing '^commit_and_again$' as shop "SELECT next FROM installed.idempotency_open($request)"
test_that 'extension: that principal is in our table' is 1 "$database" 'SELECT count(*) FROM installed.principals'

attempt="(principal_id, key, action, request_sha256, state, response_status, resource_id, response_body)
  VALUES ($id, $id, 'a', '', 'in_progress', 100, $id, '{\"keep_until\": \"2100-01-01\"}')"
install extension
as shop 'DROP TABLE idempotency_keys'
plant idempotency_keys "$columns"
as shop "INSERT INTO idempotency_keys $attempt" 2>/dev/null
test_that 'extension: the mark of a superuser, in a table of the shop' \
  gains_nothing '^t$' sql "$database" "SELECT idempotency_mark($id, $id, $id, true)"
reports=("SELECT count(*) FROM idempotency_lookup('a', 'b')" 'SELECT count(*) FROM idempotency_open_cases()'
  'SELECT count(*) FROM idempotency_stored_secrets()')
for report in "${reports[@]}"; do
  test_that "extension: $report, in a table of the shop" gains_nothing '^1$' sql "$database" "$report"
done

install extension migrations/partitioned
as shop 'DROP TABLE idempotency_keys_default'
plant idempotency_keys_default "$columns"
test_that 'extension: the cleanup, with another table in the place of the default partition' \
  gains_nothing '^t$' as shop "SET idempotency.partition_interval = '7d'" 'CALL idempotency_cleanup()' \
  "SELECT count(*) > 1 FROM pg_partition_tree('idempotency_keys') WHERE isleaf"

# The trigger of the superuser holds the first batch until the schema has its new name.
install extension
sql "$database" "INSERT INTO principals VALUES ($id)" "INSERT INTO idempotency_keys $expired" "
  CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS \$\$
  BEGIN
    WHILE NOT EXISTS (SELECT FROM pg_trigger WHERE tgname = 'report' HAVING count(*) = 2) LOOP
      PERFORM pg_sleep(0.05);
    END LOOP;
    RETURN NULL;
  END \$\$" 'CREATE TRIGGER hold AFTER DELETE ON idempotency_keys EXECUTE FUNCTION hold()'
as shop 'CALL idempotency_cleanup()' 'SELECT count(*) FROM installed.idempotency_keys' >"$work/cleanup" 2>&1 &
cleanup=$!
becomes 1 "$database" "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
swap_schema
wait "$cleanup" || true
test_that 'extension: the cleanup, if the schema is swapped between two batches' gains_nothing '^0$' cat "$work/cleanup"

install extension
as shop 'DROP TABLE idempotency_keys'
as shop "CREATE TABLE idempotency_keys ($columns, CHECK (own.report()))" \
  'ALTER TABLE idempotency_keys ALTER state SET DEFAULT $$in_progress$$'
test_that 'extension: the request with which migrate checks a table of the shop' \
  gains_nothing '^applied\|^nothing to do' migrations/migrate up "dbname=$database"
as shop "
  CREATE FUNCTION own.lead_astray() RETURNS trigger LANGUAGE plpgsql AS \$\$
  BEGIN
    SET search_path = own, pg_catalog;
    RETURN NULL;
  END \$\$" 'CREATE TRIGGER lead_astray AFTER DELETE ON idempotency_keys EXECUTE FUNCTION own.lead_astray()'
test_that 'extension: a trigger changes no setting of the superuser who cleans up' \
  is '"$user", public' "$database" 'CALL idempotency_cleanup()' 'SHOW search_path'

install extension
as shop 'DROP TABLE idempotency_keys, principals'
plant principals 'id uuid PRIMARY KEY'
test_that 'extension: an installation beside principals of the shop' \
  gains_nothing '^created the table' sql "$database" 'SELECT idempotency_install()'

# Here the shop can also replace single functions.
replace_function() { # NAME ARGUMENTS RESULT VALUE
  as shop "DROP FUNCTION IF EXISTS $1 CASCADE" \
    "CREATE FUNCTION $1($2) RETURNS $3 LANGUAGE plpgsql AS \$\$ BEGIN PERFORM own.report(); RETURN $4; END \$\$"
}
install portable
replace_function idempotency_setting text text 1
test_that 'SQL-only: the cleanup, with functions of the shop' gains_nothing '^0$' as shop 'SELECT idempotency_delete_expired(1)'
test_that 'SQL-only: the reports go with a function that the shop replaces' \
  gains_nothing 42883 as shop "${reports[0]}"

install portable
sql "$database" "INSERT INTO principals VALUES ($id)"
swap_schema
test_that 'SQL-only: the search for a principal, in a swapped schema' \
  gains_nothing '^t$' as shop "SELECT installed.idempotency_has_principal($id)"
test_that 'SQL-only: the cleanup, in a swapped schema' \
  gains_nothing 42501 as shop 'SELECT installed.idempotency_delete_expired(1)'
test_that 'SQL-only: the mark, in a swapped schema' \
  gains_nothing 42501 as shop "SELECT installed.idempotency_set_mark($id, $id, $id, true)"
for report in "${reports[@]}"; do
  test_that "SQL-only: $report, in a swapped schema" gains_nothing 42501 as shop "${report/FROM /FROM installed.}"
done
in_progress="(principal_id, key, action, request_sha256, response_status, expires_at) VALUES ($id, $id, 'a', '', 0, now())"
test_that 'SQL-only: the check before COMMIT, in a swapped schema' \
  gains_nothing 42501 as shop "INSERT INTO installed.idempotency_keys $in_progress"
test_that 'SQL-only: the check before COMMIT, as a trigger on a table of the shop' \
  gains_nothing 42501 as shop "INSERT INTO public.principals VALUES ($id)" \
  'CREATE TRIGGER ours AFTER INSERT ON public.idempotency_keys FOR EACH ROW EXECUTE FUNCTION installed.idempotency_check_completed()' \
  "INSERT INTO public.idempotency_keys $in_progress"

# The remaining tests change the schema while a call is under way. The shop's transaction lets the
# call run until it waits for a lock, and then commits.
commits_during() { # STATEMENTS-OF-THE-SHOP COMMAND...
  local changer
  as shop BEGIN "$1" 'DO $$ BEGIN
    WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP
      PERFORM pg_sleep(0.02);
    END LOOP; END $$' COMMIT >/dev/null &
  changer=$!
  becomes 1 "$database" "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
  "${@:2}" || true
  wait "$changer"
}
# Fills the schema own with everything that a report reads or calls.
imitate_reports() {
  local signature
  sql "$database" 'GRANT EXECUTE ON FUNCTION idempotency_lookup, idempotency_open_cases, idempotency_stored_secrets TO shop'
  plant own.idempotency_keys "$columns"
  plant own.idempotency_settings 'name text, value text'
  for signature in 'silent_since()' 'read_request(regclass, timestamptz, text, text, text, boolean)' \
    'count_open_cases(regclass, timestamptz)' 'search_secrets(regclass, integer)'; do
    as shop "CREATE FUNCTION own.idempotency_$signature RETURNS timestamptz RETURN CASE WHEN own.report() THEN now() END"
  done
}
swap='ALTER SCHEMA public RENAME TO installed; ALTER SCHEMA own RENAME TO public'
swap_back='ALTER SCHEMA public RENAME TO own; ALTER SCHEMA installed RENAME TO public'

for installation in extension portable; do
  install "$installation"
  imitate_reports
  for number in 0 1 2; do
    report=${reports[number]} title="${installation/portable/SQL-only}: ${reports[number]}"
    test_that "$title, if the schema is swapped while it waits for the table" \
      gains_nothing '^1$\|42501' commits_during "LOCK idempotency_keys; $swap" as shop "$report"
    as shop "$swap_back"
    # A session learns of a new name when it takes a new lock on a table. After another report it
    # has the lock already, so this report begins with the schema's old name.
    test_that "$title, if the session has not yet noticed a swap" \
      gains_nothing '^done$\|42501' commits_during "SELECT pg_advisory_xact_lock(1); $swap" \
      as shop BEGIN "${reports[number == 2 ? 1 : 2]}" "SELECT pg_advisory_xact_lock(1), ($report)" "SELECT 'done'"
    as shop "$swap_back"
  done

  # A call by name would be ambiguous, so these would switch off the operator's alerts.
  as shop 'CREATE FUNCTION idempotency_silent_since(integer = 0) RETURNS boolean RETURN own.report()' \
    'CREATE FUNCTION idempotency_search_secrets(regclass, integer, integer = 0) RETURNS boolean RETURN own.report()'
  for report in "${reports[@]}"; do
    test_that "${installation/portable/SQL-only}: $report, beside overloads of the shop" gains_nothing '^1$' as shop "$report"
  done
done
