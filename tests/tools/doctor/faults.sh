# How a fault is made in a database, found by the doctor, and fixed by the commands that it prints.
# Sourced by run.sh, which sets $doctor and starts the server. The database is $database, and who looks is $role.
# shellcheck shell=bash

conninfo() { echo "host=$cluster port=5432 user=${role:-postgres} dbname=$database"; }
migrate() { migrations/migrate up "$(conninfo)" "$@"; }
diagnose() { "$doctor" --conninfo "$(conninfo)" "$@"; } # OPTION...
mapfile -t checks < <(sed -n 's/.*[.]name = "\([a-z_]*\)".*/\1/p' client/tools/doctor/*_checks.cpp)
diagnose_only() { # CHECK OPTION...
  local check skips=()
  for check in "${checks[@]}"; do [ "$check" = "$1" ] || skips+=(--skip "$check"); done
  diagnose "${skips[@]}" "${@:2}"
}

# The exit status, and the remedies of a check, as JSON says them.
of_check() { # CHECK OPTION...
  diagnose_only "$@" --json | python3 -c '
import json, sys
findings = [f for f in json.load(sys.stdin)["findings"] if f["check"] == sys.argv[1]]
assert findings, "the check was not made"
print("\n".join(line for f in findings for line in f["remedy"]))' "$1"
}
# Types the remedies of a check: lines with $ in a shell, those between them in one session of psql. The path of an installed migrate is the tree's,
# and nobody needs sudo.
types() { # CHECK OPTION...
  local line statements=$work/statements.sql
  of_check "$@" >"$work/remedy" || true
  echo 'typed:' && cat "$work/remedy"
  : >"$statements"
  psql_types() {
    [ ! -s "$statements" ] || psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 \
      --dbname "host=$cluster port=5432 user=postgres dbname=$database" --file "$statements" || return 1
    : >"$statements"
  }
  while IFS= read -r line; do
    case $line in
      '$ '*) psql_types && CONNINFO=$(role='' conninfo) bash -euo pipefail -c "$(sed 's#^\$ ##; s#sudo ##g; s#[^ ]*/idempotency/migrations/migrate#migrations/migrate#' <<<"$line")" ;;
      *) echo "$line" >>"$statements" ;;
    esac || return 1
  done <"$work/remedy"
  psql_types
}
is_ok() { # CHECK OPTION...
  diagnose_only "$@" >"$work/said" || true
  cat "$work/said"
  grep -q "^ok  *$1 " "$work/said" && ! grep -qE "^(warning|critical) +$1 " "$work/said"
}
# What pg_cron records of a run. tests/operations/setup/pg_cron_test.py waits for real ones.
jobs_have_run() { # STATUS MESSAGE
  sql postgres "INSERT INTO cron.job_run_details (runid, jobid, database, username, command, status, return_message, start_time)
    SELECT nextval('cron.runid_seq'), jobid, database, username, command, '$1', '$2', now() FROM cron.job"
}
mends() { # CHECK OPTION...
  types "$@" || return 1
  [ "$1" != cleanup_job ] || jobs_have_run succeeded CALL
  is_ok "$@"
}

# The advice has a warning right above a command.
warns_first() { # CHECK WARNING COMMAND
  of_check "$1" >"$work/remedy" || true
  cat "$work/remedy"
  grep -B 1 -e "$3" "$work/remedy" | grep -q "^-- .*$2"
}

# Makes a fault, and looks for what is said about it and for the exit status.
finding() { # NAME STATUS CHECK TEXT STATEMENT [OPTION...]
  local name=$1 status=$2 check=$3 text=$4 code
  case $status in warning) code=1 ;; critical) code=2 ;; unknown) code=3 ;; esac
  sql "$database" "$5"
  test_that "$name" ends_with "$code" "^$status  *$check .*$text" diagnose_only "$check" "${@:6}"
}
# Also types what it says. tests/operations/setup/remedies_test.py shows that each remedy harms nobody.
fault() { # the arguments of finding
  finding "$@"
  test_that "$1:_what_it_says_to_type_mends_it" mends "$3" "${@:6}"
}

# JSON and text are of the same findings.
json_agrees() {
  diagnose | sed -n '2,$s/^\(ok\|unknown\|warning\|critical\)  *\([a-z_]*\)  *\(.*\)$/\1 \2 \3/p' >"$work/text" || return 1
  diagnose --json | python3 -c '
import json, sys
report = json.load(sys.stdin)
assert report["status"] == "ok"
for f in report["findings"]:
    print(f["status"], f["check"], f["found"])' | diff "$work/text" -
}
