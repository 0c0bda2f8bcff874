# A reader who pastes a page from top to bottom into a terminal and into psql. Source this file after lib.sh.
#
# - The server has Debian's defaults. Commands run as the role that their section has named last, or else the page's introduction, in
#   the words of ROLE in manual.py. If the page names none, they run as shop_app.
# - sql blocks run in the database shop, in one session per heading. A text block right below is the exact output. So are the comments
#   "-- returns ...". Other SQL only has to succeed.
# - After the page has linked to our search path, each session begins with it, except a superuser's in the SQL-only installation.
# - sh and console blocks run in one shell per page, in a folder like the checkout. Port 8080 is replaced with a free one.
# - A block of C++ or CMake whose first line is a comment with a file name is saved under that name.
# - Statements and commands inside of a sentence run too.
# - What would build the project or change the machine does not run. It gets a line "# not run", and never an "ok".
# shellcheck shell=bash

example() { tests/support/manual.py example "$1"; } # LABEL

search_path=$(example setup-search-path)
export NOT_RUN=$work/not_run # tests/support/stock/sudo adds to this list too
port=$(free_port)
project=$PWD
checkout=$work/pg_idempotency
mkdir -p "$checkout/client"
ln -s "$PWD"/{Makefile,extension,migrations,sql,tests} "$checkout"
cp -r client/examples "$checkout/client"
sed -i "s/8080/$port/" "$checkout"/client/examples/{existing.cpp,hello.py}

# docs/install.md has made the reader's own role a superuser. The other roles need TCP and a password.
log_in() { # WORDS-OF-THE-PAGE
  close_session
  case $1 in
    'a superuser') export PGHOST=$cluster && unset PGUSER ;;
    'the installing role') log_in "$installer" ;;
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
  type_sql "$1" >"$work/printed" && ! grep '^ERROR:' "$work/printed"
}

type_command() { # COMMAND
  local command=${1//8080/$port}
  command=${command//\~\/pg_idempotency/$checkout}
  command=${command//\~\/shop/$work/shop}
  command=${command//\~\/.pgpass/$PGPASSFILE}
  local listed
  listed=$(wc -l <"$NOT_RUN")
  case $command in
    # The suites first_hour, anywhere, packages and sizing run these. Here, make only has to know their goals.
    'make '* | 'sudo make '*)
      not_run "$1" && command=${command#*make } &&
        (cd "$project" && eval "make --dry-run BUILD=$work/build ${command%%&&*}") >/dev/null
      ;;
    'sudo apt-get update' | 'micromamba '*) not_run "$1" ;;      # the suites first_hour and without_root run these
    'docker '* | 'brew '* | *'(brew --prefix '*) not_run "$1" ;; # no suite has a container engine or a Mac
    'kill $!') stop_service "$service" && service='' ;;          # here, $! can be psql
    *' &') eval "$command" >/dev/null && service=$! && await_port "$port" "$service" ;;
    *) eval "$command" ;;
  esac || return
  [ "$(wc -l <"$NOT_RUN")" != "$listed" ] || echo "${1%%$'\n'*}" >>"$work/ran"
}
not_run() { echo "${1%%$'\n'*}" >>"$NOT_RUN"; } # COMMAND

# As test_that, for a function that types commands. An "ok" names the first command that has run, so it needs one.
test_commands() { # PLACE FUNCTION ARGUMENT
  : >"$work/ran"
  : >"$NOT_RUN"
  if ! "${@:2}" >"$work/log" 2>&1; then
    not_ok "$1" && cat "$work/log"
  elif [ -s "$work/ran" ]; then
    ok "$1: $(head -n 1 "$work/ran")"
  fi
  sed 's/^/# not run: /' "$NOT_RUN"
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

paste_sentence() { # PLACE CODE
  case $2 in
    "$search_path") first_statement=$2 ;;
    # These need a cluster with Citus, and PostgREST's own schema.
    *migrations/citus* | *keyed.claim*) echo "# not run: $2" ;;
    # The tests of the set-up and of incidents create these roles, and clean up with a crontab.
    *"idempotency_grant('shop_cleaner'"* | *' TO on_call '*) echo "# not run: $2" ;;
    # The page explains these two names.
    *'(principal::text, '*)
      test_that "$1: $2" statement_works "$2 FROM gen_random_uuid() AS principal, CAST('01890a5d-ac96-7b7c-8f89-37c3d0a6c001' AS text) AS key"
      ;;
    'make '[a-z-]*) test_commands "$1" type_command "$2" ;;
    'migrations/migrate '*user=shop_owner*) [ "$installer" != shop_owner ] || test_commands "$1" type_command "$2" ;;
    'migrations/migrate '*dbname=shop*) test_commands "$1" type_command "$2" ;;
    'SELECT '*\(* | 'SELECT '*' FROM '* | 'CALL '[a-z]* | 'VACUUM '[a-z]* | 'REINDEX '[A-Z]* | 'ALTER '[A-Z]*' '[a-z]*)
      test_that "$1: $2" statement_works "$2"
      ;;
  esac
}

# These need another server than the one that the page has made by then, so the tests of the set-up run them.
is_an_alternative() { # FILE
  grep -qE '^(migrations/migrate setup |  pg_restore |idempotency-doctor |GRANT USAGE ON SCHEMA cron )' "$1"
}
calls_a_tool() { grep -q '^\$ idempotency-verify' "$1"; } # FILE: the suite of that tool types it

file_name_of() { sed -nE '1s,^(//|#) (\w+\.\w+)$,\2,p' "$1"; } # BLOCK

# Prints a line per part. A subshell, so that a page cannot use the variables of another one.
paste_page() ( # NAME PART...: the files that manual.py split has written
  local part place code first_statement='' service='' role_of_page=${first_role:-shop_app} is_introduction=yes
  cd "$checkout"
  log_in "$role_of_page"
  for part in "${@:2}"; do
    place=${part##*/} place="$1, line $((10#${place%%_*}))"
    IFS= read -r code <"$part" || true
    if is_an_alternative "$part" || calls_a_tool "$part"; then
      echo "# not run: $code"
      continue
    fi
    case $part in
      *.heading)
        close_session
        [[ $code != '## '* ]] || { is_introduction='' && log_in "$role_of_page"; }
        ;;
      *.role)
        log_in "$code"
        [ -z "$is_introduction" ] || role_of_page=$code
        ;;
      *.sentence) paste_sentence "$place" "$code" ;;
      *.sql) test_that "$place: $code" paste_sql "$part" ;;
      *.cpp | *.cmake) [ -z "$(file_name_of "$part")" ] || sed "s/8080/$port/" "$part" >"$(file_name_of "$part")" ;;
      *.sh) test_commands "$place" paste_sh "$part" ;;
      *.console) test_commands "$place" paste_console "$part" ;;
    esac
  done
  close_session
  [ -z "$service" ] || stop_service "$service"
  exit "$failed"
)

# What the reader has typed on earlier pages.
earlier_commands() { # LABEL...
  local label
  : >"$NOT_RUN"
  for label in "$@"; do
    example "$label" >"$work/earlier"
    paste_sh "$work/earlier" 2>"$work/log" || { cat "$work/log" && return 1; }
  done
}
start_afresh() {
  start_stock_server
  installer='a superuser'
}
create_database() { earlier_commands install-server setup-database setup-examples; }
