#!/usr/bin/env bash
# Runs the SQL tests with PostgreSQL's own programs: regress (one session), isolation (several that race), partitioned (those of regress that could
# tell a partitioned table apart), and portable (all, with sql/portable).
# schema runs some in a schema of their own, and random compares the installations and the versions on generated calls.
# SERVER_SETTING=NAME=VALUE holds for the sessions of all roles. SHORTCUT=off makes the extension write only by SQL.
. "$(dirname "$0")/../support/lib.sh"

suite=${1:?usage: tests/regress/run.sh regress|isolation|partitioned|portable|schema [TEST...], or random [REQUESTS [SEED]]}
read -ra regress <<<"$(sed -n 's/^REGRESS = //p' extension/Makefile)"
read -ra isolation <<<"$(sed -n 's/^ISOLATION = //p' extension/Makefile)"
[ $# = 1 ] || regress=("${@:2}") isolation=("${@:2}")
run_tests() { # regress/pg_regress|isolation/pg_isolation_regress OPTION|TEST...
  "$(dirname "$("$pg_config" --pgxs)")/../test/$1" --inputdir="tests/${1%/*}" --outputdir="$work" --bindir="$(cat "$cluster/bindir")" \
    --dbname="$suite" "${@:2}" || { cat "$work/regression.diffs" && failed=1; }
}
# Everything but what is about the extension's own ways.
run_shared_tests() { # TEST...
  local own='^(setup|teardown|extension|altered_table|table_owner|partitions|write_after_rollback)$'
  read -ra regress <<<"$(printf '%s\n' "${regress[@]}" | grep -vE "$own" | xargs)"
  read -ra isolation <<<"$(printf '%s\n' "${isolation[@]}" | grep -vE "$own" | xargs)"
  add_helpers
  run_tests regress/pg_regress --use-existing "${regress[@]}" "$@"
  run_tests isolation/pg_isolation_regress --use-existing "${isolation[@]}"
}
add_helpers() { psql --no-psqlrc --quiet --dbname "$suite" --file tests/regress/helpers.sql; }
store_the_same_statuses() {
  local installation
  for installation in extension portable; do
    sql "$installation" '\i tests/regress/final_statuses.sql' >"$work/$installation.statuses" || return 1
  done
  diff "$work/extension.statuses" "$work/portable.statuses" &&
    grep -x '422|stored|t' "$work/portable.statuses" && grep '^500|Final are .*|f$' "$work/portable.statuses"
}

start_watched_server ${SERVER_SETTING:+-c "$SERVER_SETTING"}
stop_autovacuum
case $suite in
  regress)
    run_tests regress/pg_regress "${regress[@]}" # the first one makes the tables
    [ $# != 1 ] || test_shortcut claim mark completion
    ;;
  isolation)
    new_database isolation migrations
    add_helpers
    run_tests isolation/pg_isolation_regress --use-existing "${isolation[@]}"
    [ $# != 1 ] || test_shortcut claim mark completion
    ;;
  partitioned)
    new_database partitioned migrations migrations/partitioned
    add_helpers
    run_tests regress/pg_regress --use-existing claims request protocol steps unfinished refusal_after_steps cookies own_commits old_attempt mark_first redirects sealed long_numbers lost_mark lookup resolve open_cases settle stored_secrets deleted_principal erase
    ;;
  schema)
    for installation in extension portable; do
      sql postgres 'DROP DATABASE IF EXISTS schema' 'CREATE DATABASE schema' 'ALTER DATABASE schema SET search_path = public, idempotency'
      migrations/migrate "$installation" dbname=schema --schema idempotency
      add_helpers
      run_tests regress/pg_regress --use-existing request responses protocol steps effects cookies erase
    done
    ;;
  random)
    install_python_packages
    new_database extension migrations
    # PL/pgSQL depends on the locale and on the syntax of strings, and the extension does not. Turkish has other capitals for i.
    sql postgres "CREATE DATABASE portable TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'tr-TR'"
    # PostgreSQL 19 has only one syntax.
    [ "$(sql postgres 'SHOW server_version_num')" -ge 190000 ] || sql postgres 'ALTER DATABASE portable SET standard_conforming_strings = off'
    migrations/migrate portable dbname=portable >/dev/null
    new_database released
    tests/support/release.sh portable 1.2 | psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname released
    test_that both_installations_store_the_same_statuses store_the_same_statuses
    test_that json_is_stored_as_the_server_reads_it python3 tests/regress/random_json.py "${@:2}"
    test_that deferred_constraints_are_checked_as_by_a_commit python3 tests/regress/random_deferred.py "${@:2}"
    test_that bookkeeping_tables_cost_no_mark python3 tests/regress/random_bookkeeping.py "${@:2}"
    python3 tests/regress/random_calls.py "${@:2}" || failed=1
    ;;
  portable)
    # As on a managed server: who installs it is no superuser, and may not even create roles.
    sql postgres 'CREATE ROLE shop_owner LOGIN' 'CREATE DATABASE portable OWNER shop_owner'
    migrations/migrate portable 'dbname=portable user=shop_owner'
    run_shared_tests portable
    ;;
esac
