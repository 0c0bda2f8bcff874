#!/usr/bin/env bash
# Runs check.py against the reference library, and tests check.py itself. Prints a line per test.
#
#   run.sh                              all tests with the SQL-only installation, and with the extension too if COMBINATIONS=all
#   run.sh extension|portable [TEST...] these tests with one installation
#   run.sh failover [TEST...]           the rules about failovers
#   run.sh slow [TEST...]               the rules about a slow server
#   run.sh faults [TEST...]             plants faults in the library, which the tests have to find
. "$(dirname "$0")/../../support/lib.sh"
. tests/conformance/slow_server.sh
here=tests/conformance/protocol
export PYTHONPATH=tests/vectors PYTHONDONTWRITEBYTECODE=1

case ${1:-default} in
  default | extension | portable | failover | slow | faults) ;;
  *) sed -n '4,8s/^#   /usage: /p' "$0" >&2 && trap - EXIT && rmdir "$work" && exit 2 ;;
esac

start_server -c deadlock_timeout=50ms
start_protocol_proxy
sql postgres 'CREATE ROLE service LOGIN' 'CREATE ROLE conformance_visitor ROLE service'

prepare() { # extension|portable: a database of that name. Sets $proxied for the service.
  new_database "$1"
  migrations/migrate "${1/extension/up}" "dbname=$1" >/dev/null
  sql "$1" 'GRANT idempotency_app TO service' 'GRANT INSERT ON principals TO service'
  psql --no-psqlrc --quiet --dbname "$1" --file "$here/setup.sql"
  proxied="host=127.0.0.1 port=$port user=service dbname=$1"
}
conforms() { # extension|portable [TEST...]: leaves the service running
  prepare "$1"
  start_http_server "$here/reference/service.py" "$proxied"
  "$here/check.py" "$url" "dbname=$1" --service reference --log "$work/server" "${@:2}" | sed -E "s/^(not )?ok /&$1: /" ||
    { failed=1 && tail -n 40 "$work/server"; }
}
check() { "$here/check.py" "$url" dbname=portable "$@"; }
check_with_list() { # TEXT ARGUMENT...: runs a copy of the program, whose not_offered.ini has this text
  cp -r --parents "$here" tests/vectors/{body_limits,decisions}.json "$work"
  printf '[mine]\n%b\n' "$1" >"$work/$here/not_offered.ini"
  "$work/$here/check.py" "$url" dbname=portable --service mine "${@:2}"
}
check_with_a_slow_first_write() { # TEST: as on a slow machine
  local status=0
  sql portable 'CREATE SEQUENCE conformance.writes' 'GRANT ALL ON conformance.writes TO service' \
    "CREATE TRIGGER slow AFTER INSERT ON conformance.effects
     EXECUTE FUNCTION conformance.run_argument(\$\$SELECT pg_sleep(1.1) WHERE nextval('conformance.writes') = 1\$\$)"
  check "$1" || status=$?
  sql portable 'DROP TRIGGER slow ON conformance.effects' 'DROP SEQUENCE conformance.writes'
  return "$status"
}
all_fail_with_a_deadline() { # RULE...: of those about a slow server
  LIBRARY_TIMEOUT=2 "$here/run.sh" slow "$@" | tee "$work/with_deadline" || true
  [ "$(grep -cE '^  Failure: backends' "$work/with_deadline")" = $# ]
}
# Prints each line that starts the program without --service, or with features of its own choice.
calls_past_the_list() { # FOLDER...
  grep --recursive --line-number --extended-regexp --include='*.sh' --exclude-dir={protocol,node_modules} \
    '^[^#]*/(check|libraries)\.py"? ' "$@" | awk '!/--service / || /--with/'
}

case ${1:-default} in
  failover)
    prepare extension
    check_failovers extension reference "${@:2}" -- "$here/reference/service.py" "$proxied"
    ;;
  slow)
    start_slow_rules reference "${@:2}" -- "$here/reference/service.py" ''
    [ $# != 1 ] || test_that 'the rules find a deadline on commits' all_fail_with_a_deadline \
      {,own_}stalled_standby_is_waited_for own_locked_keys_pile_up_no_backends
    finish_slow_rules
    ;;
  faults)
    prepare extension
    "$here/faults.py" dbname=extension "$proxied" "${@:2}" || failed=1
    ;;
  default)
    # The suites of the packages run the same rules with the extension.
    [ "${COMBINATIONS:-}" != all ] || conforms extension
    conforms portable
    test_that 'a rule that expects a new attempt passes on a slow machine' check_with_a_slow_first_write killed_session_runs_again
    test_that 'a feature that is left out is listed' \
      ends_with 0 '^# not offered: secret_is_shown_once (needs secrets)' check --without steps,secrets secret_is_shown_once
    test_that 'own commits are tested only on request' \
      ends_with 0 '^# not offered: own_commit_marks (needs own_commits)' check own_commit_marks
    test_that 'a service runs a rule that its list does not name' \
      ends_with 0 '^ok own_commit_marks' check_with_list 'steps = It has none.' own_commit_marks
    for entry in own_commits own_commit_marks; do
      test_that "the list can leave out $entry" \
        ends_with 0 '^# not offered: own_commit_marks (It has none.)' check_with_list "$entry = It has none." own_commit_marks
    done
    test_that 'an entry without a reason is refused' ends_with 2 'needs a reason' check_with_list steps
    test_that 'an entry with an empty reason is refused' ends_with 2 'needs a reason' check_with_list '[other]\nsteps = '
    test_that 'an entry for an unknown rule is refused' ends_with 2 'neither a feature nor a rule' check_with_list 'magic = None.'
    test_that 'a repeated entry is refused' ends_with 2 'already exists' check_with_list 'steps = One.\nsteps = Two.'
    test_that 'an unknown service is refused' ends_with 2 'has no service magic' check --service magic
    test_that 'a service cannot leave out more than its list' ends_with 2 'only not_offered.ini' check --service reference --without steps
    test_that 'all our scripts use the list' finds_nothing calls_past_the_list tests client
    mkdir "$work/planted"
    echo "$here/check.py URL dbname=test" >"$work/planted/run.sh"
    test_that 'a script that does not use the list is found' ends_with 0 planted/run.sh calls_past_the_list "$work/planted"
    test_that 'an unknown feature is refused' ends_with 2 'magic is not one of' check --without magic
    test_that 'an unknown test is refused' ends_with 2 'there is no test magic' check magic
    test_that 'a wrong URL is refused' ends_with 2 'is not a URL' "$here/check.py" ftp://127.0.0.1 dbname=portable
    test_that 'a database without setup.sql is refused' ends_with 2 'run setup.sql' "$here/check.py" "$url" dbname=postgres
    test_that 'the library says what to do in an empty database' ends_with 1 'install or update' "$here/reference/service.py" dbname=postgres
    test_that 'processes with different paths are refused' ends_with 2 'the same path' check --also "$url/other"
    first=$url
    start_http_server "$here/reference/service.py" 'dbname=portable options=-cdefault_transaction_read_only=on'
    test_that 'a retry goes to the other process' \
      ends_with 1 'replay in .*status=503' "$here/check.py" "$first" dbname=portable --also "$url" retry_gets_the_stored_response
    start_http_server "$here/reference/service.py" dbname=portable
    test_that 'a service without the proxy cannot pass its tests' \
      ends_with 1 'does not connect through proxy.py' check secret_stays_out_of_the_database
    ;;
  *) conforms "$@" ;;
esac
