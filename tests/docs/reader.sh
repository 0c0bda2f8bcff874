# A reader who pastes a page from top to bottom into a terminal and into psql. examples.sh sources this file after lib.sh.
#
# - The server has Debian's defaults. Commands run as the role that their section has named last, or else the page's introduction, in
#   the words of ROLE in manual.py. If the page names none, they run as shop_app.
# - sql blocks run in the database shop, in one session per heading. A text block right below is the exact output. So are the comments
#   "-- returns ...". Other SQL only has to succeed.
# - After the page has linked to our search path, each session begins with it, except a superuser's in the SQL-only installation.
# - sh and console blocks run in one shell per page, in a folder like the checkout. Port 8080 is replaced with a free one.
# - A block of C++ or CMake whose first line is a comment with a file name is saved under that name.
# - Statements and commands inside of a sentence run too. A word such as pid stands for a value there, so an unknown column is no error.
# shellcheck shell=bash

search_path=$(tests/support/manual.py example setup-search-path)
port=$(free_port)
project=$PWD
checkout=$work/pg_idempotency
mkdir -p "$checkout/client"
ln -s "$PWD"/{Makefile,extension,migrations,sql,tests} "$checkout"
cp -r client/examples "$checkout/client"
sed -i "s/8080/$port/" "$checkout"/client/examples/{existing.cpp,hello.py}

# docs/setup.md has made the reader's own role a superuser. The other roles need TCP and a password.
log_in() { # WORDS-OF-THE-PAGE
  close_session
  case $1 in
    'a superuser') export PGHOST=$cluster && unset PGUSER ;;
    'the owner of our tables') log_in "$installer" ;;
    'the owner of the database') log_in shop_owner ;;
    *) export PGHOST=localhost PGUSER=$1 ;;
  esac
}
open_session() {
  close_session
  coproc session { psql --no-psqlrc --quiet --set VERBOSITY=verbose --dbname shop 2>&1; }
}
close_session() {
  local pid=${session_PID:-}
  [ -z "$pid" ] || { printf '%s\n' '\quit' >&"${session[1]}" && wait "$pid"; }
}
# Prints what psql prints. The last line of the input tells when it has finished.
type_sql() { # SQL
  local line first=$first_statement
  [ -n "${PGUSER:-}" ] || [ "$installer" = 'a superuser' ] || first=''
  [ -n "${session_PID:-}" ] || open_session
  printf '%s\n' "$first" "$1" ';' '\pset format aligned' '\pset tuples_only off' '\echo :end' >&"${session[1]}"
  while IFS= read -r line <&"${session[0]}" && [ "$line" != :end ]; do printf '%s\n' "$line"; done
  [ "$line" = :end ]
}
paste_sql() { # FILE
  if [ -e "$1.out" ]; then
    type_sql "$(cat "$1")" >"$work/printed" && diff --ignore-trailing-space "$1.out" "$work/printed"
  elif grep -q -e '-- returns ' "$1"; then
    type_sql "$(printf '%s\n' '\pset format unaligned' '\pset tuples_only on' && cat "$1")" >"$work/printed" &&
      diff <(sed -n 's/.*-- returns //p' "$1") "$work/printed"
  else
    type_sql "$(cat "$1")" >"$work/printed" && ! grep -A 3 '^ERROR:' "$work/printed"
  fi
}
statement_works() { # STATEMENT
  type_sql "$1" >"$work/printed" && ! grep '^ERROR:' "$work/printed" | grep -v '^ERROR:  42703'
}

wait_for_service() {
  await_port "$port" "$service" || return 1
}
# A page sleeps only until pg_cron's next run, which the test moves to the next minute.
wait_for_cron() {
  sql postgres "SELECT cron.alter_job(jobid, '* * * * *') FROM cron.job" 'DELETE FROM cron.job_run_details' >/dev/null
  becomes t postgres "SELECT bool_or(status IN ('succeeded', 'failed')) FROM cron.job_run_details"
}
type_command() { # COMMAND
  local command=${1//8080/$port}
  command=${command//\~\/pg_idempotency/$checkout}
  command=${command//\~\/shop/$work/shop}
  command=${command//\~\/.pgpass/$PGPASSFILE}
  case $command in
    'make '*) (cd "$project" && eval "make --dry-run ${command#*make }") >/dev/null ;;
    'docker '*) ;;     # tests/packaging/first_hour.sh runs the commands of the Dockerfile
    'micromamba '*) ;; # tests/packaging/without_root_test.py types this one
    'sudo apt-get update') ;;
    # These need a Mac, so only the workflow's job macos types them.
    'brew '* | *'(brew --prefix '*) ;;
    'kill $!') stop_service "$service" && service='' ;; # here, $! can be psql
    'sleep '*) wait_for_cron ;;
    *' &') eval "$command" >/dev/null && service=$! && wait_for_service ;;
    *) eval "$command" ;;
  esac
}

# Types the commands of a block, and writes the other lines to $work/shown. A command goes on until the shell accepts it.
type_block() { # FILE PROMPT
  local line typed=''
  : >"$work/shown"
  while IFS= read -r line <&3; do
    if [ -z "$typed" ] && [[ $line != "$2"* ]]; then
      printf '%s\n' "$line" >>"$work/shown"
      continue
    fi
    if [ -z "$typed" ]; then typed=${line#"$2"}; else typed+=$'\n'$line; fi
    [[ $typed != *\\ ]] && [ -z "$(bash -n <<<"$typed" 2>&1)" ] || continue
    type_command "$typed" </dev/null || { echo "this fails: $typed" >&2 && return 1; }
    typed=''
  done 3<"$1"
  [ -z "$typed" ]
}
paste_sh() { # FILE
  type_block "$1" '' >"$work/printed" || { cat "$work/printed" && return 1; }
  [ ! -e "$1.out" ] || diff "$1.out" "$work/printed"
}
paste_console() { # FILE
  type_block "$1" '$ ' >"$work/printed" || { cat "$work/printed" && return 1; }
  # A page leaves out the other headers of a response.
  ! grep -q '^HTTP/' "$work/shown" || sed -i -nE 's/\r//; /^(HTTP\/|Idempotent-Replay|\{)/Ip' "$work/printed"
  diff --ignore-case --ignore-trailing-space --ignore-blank-lines "$work/shown" "$work/printed"
}

paste_sentence() { # NAME CODE
  case $2 in
    "$search_path") first_statement=$2 ;;
    # These need a cluster with Citus, and PostgREST's own schema.
    *migrations/citus* | *keyed.claim*) ;;
    # cron_test.py follows the security notice, on an installation in public.
    *cron.unschedule\(jobid* | 'CALL public.'*) ;;
    'make '[a-z]*) test_that "$1" type_command "$2" ;;
    'migrations/migrate '*user=shop_owner*) [ "$installer" != shop_owner ] || test_that "$1" type_command "$2" ;;
    'migrations/migrate '*dbname=shop*) test_that "$1" type_command "$2" ;;
    'GRANT idempotency_app TO '[a-z]*) test_that "$1" statement_works "$2" ;;
    'SELECT '*\(* | 'SELECT '*' FROM '* | 'CALL '[a-z]* | 'VACUUM '[a-z]* | 'REINDEX '[A-Z]* | 'ALTER '[A-Z]*' '[a-z]*)
      test_that "$1" statement_works "$2"
      ;;
  esac
}

# Another way to install is an alternative to the first one of the page, so set_up_test.py and cron_test.py give each a database.
is_another_installation() { grep -qE '^(migrations/migrate (portable|extension|setup|.* --schema) |CREATE EXTENSION pg_idempotency )' "$1"; } # FILE

# The README quotes the job that setup has scheduled. cron_test.py compares the two, and schedules the job by hand.
is_another_job() { grep -q '^SELECT cron.schedule_in_database' "$1"; } # FILE

file_name_of() { sed -nE '1s,^(//|#) (\w+\.\w+)$,\2,p' "$1"; } # BLOCK

# Prints a line per part. A subshell, so that a page cannot use the variables of another one.
paste_page() ( # NAME PART...: the files that manual.py split has written
  local part name code first_statement='' service='' role_of_page=${first_role:-shop_app} is_introduction=yes
  cd "$checkout"
  log_in "$role_of_page"
  for part in "${@:2}"; do
    name=${part##*/} name=$((10#${name%%_*}))
    IFS= read -r code <"$part" || true
    name="$1, line $name: $code"
    if is_another_installation "$part" || is_another_job "$part"; then continue; fi
    case $part in
      *.heading)
        close_session
        [[ $code != '## '* ]] || { is_introduction='' && log_in "$role_of_page"; }
        ;;
      *.role)
        log_in "$code"
        [ -z "$is_introduction" ] || role_of_page=$code
        ;;
      *.sentence) paste_sentence "$name" "$code" ;;
      *.sql) test_that "$name" paste_sql "$part" ;;
      *.cpp | *.cmake) [ -z "$(file_name_of "$part")" ] || sed "s/8080/$port/" "$part" >"$(file_name_of "$part")" ;;
      *.sh) test_that "$name" paste_sh "$part" ;;
      # Other suites type the commands of these tools.
      *.console) grep -qE '^\$ idempotency-(doctor|verify)' "$part" || test_that "$name" paste_console "$part" ;;
    esac
  done
  close_session
  [ -z "$service" ] || stop_service "$service"
  exit "$failed"
)
