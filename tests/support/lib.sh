# The shell functions that the test scripts share. A script sources this file first: it then stands in the project's folder, has the folder
# $work for itself, and everything it started is stopped when it ends.
# shellcheck shell=bash

set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
build=${BUILD:-build}
[[ $build == /* ]] || build=$(pwd -P)/$build
pg_config=${PG_CONFIG:-pg_config}
# VENV names another prefix that already has Python and its packages.
venv=${VENV:-$build/venv}
PATH=$venv/bin:$PATH
apps=tests/conformance/apps
python_apps=client/python:$apps/common:$apps/django:$apps/flask:$apps/fastapi # for PYTHONPATH
work=$(mktemp -d)
chmod 755 "$work" # the server's user works in it too
failed=0
IDEMPOTENCY_SECRET=$(cat tests/support/secrets.txt)
export IDEMPOTENCY_SECRET

finish() {
  local status=$? job cluster
  trap - EXIT
  for job in $(jobs -p); do kill "$job" 2>/dev/null || true; done
  [ "$status" = 0 ] || not_ok "$(basename "$0") ended early with exit status $status"
  [ ! -e "$work/pooler/pid" ] || tests/support/pgbouncer.sh stop "$work/pooler"
  for cluster in "$work"/*/bindir; do
    [ ! -e "$cluster" ] || tests/support/cluster.sh stop "${cluster%/bindir}" || not_ok 'no crash in the server log'
  done
  # The chroot of a suite may still have a mount. Only root can make one, and only on Linux.
  if [ "$EUID" = 0 ] && [[ $OSTYPE == linux* ]]; then rm -rf --one-file-system "$work"; else rm -rf "$work"; fi
  exit "$failed"
}
trap finish EXIT

# A script calls this if it needs more of Python than the standard library. make test does not, so it works without PyPI.
install_python_packages() { [ -n "${VENV:-}" ] || tests/support/venv.sh "$build"; }

# Where a suite can repeat its rules for other frameworks or installations, it does so for make check-all.
all_combinations() { [ "${COMBINATIONS:-}" = all ]; }

ok() { echo "ok $*"; }
not_ok() {
  echo "not ok $*"
  failed=1
}
# Runs a command. If it fails, its output follows.
test_that() { # NAME COMMAND...
  if "${@:2}" >"$work/log" 2>&1; then ok "$1"; else not_ok "$1" && cat "$work/log"; fi
}
# For a check that prints what it finds: finding nothing is good.
test_nothing() { # NAME FINDINGS
  if [ -z "$2" ]; then ok "$1"; else not_ok "$1" && printf '%s\n' "$2"; fi
}
# The same for a command. It has to succeed too, so a check that crashes does not pass.
finds_nothing() { # COMMAND...
  local status=0
  "$@" >"$work/findings" 2>&1 || status=$?
  cat "$work/findings"
  [ "$status" = 0 ] && [ ! -s "$work/findings" ]
}
ends_with() { # STATUS PATTERN COMMAND...: the exit status, and a line that matches
  local expected=$1 pattern=$2 actual=0
  "${@:3}" >"$work/said" 2>&1 || actual=$?
  cat "$work/said"
  [ "$actual" = "$expected" ] || { echo "exit status $actual, expected $expected"; return 1; }
  grep -qe "$pattern" "$work/said" || { echo "no line matches: $pattern"; return 1; }
}

# A script calls this once its services run. If conftest.py has started the script, only the user's tests follow.
hand_over_to_pytest() { # [NAME=VALUE...]
  [ -n "${PYTEST_COMMAND:-}" ] || return 0
  env PYTEST_COMMAND= "$@" bash -c "$PYTEST_COMMAND" || failed=$?
  exit 0
}

# Compares two outputs of psql by what programs rely on. Messages can get other words, and then columns another width.
same_facts() { diff <(facts "$1") <(facts "$2"); } # EXPECTED-FILE ACTUAL-FILE
facts() { # FILE
  sed -E '/^HINT:  /d; /^DETAIL:  [^{]/d; /^ERROR:  [0-9A-Z]{5}$/!s/^(ERROR|WARNING):  .*/\1/; s/^NOTICE:  [^0-9]*/NOTICE /
    s/^([0-9A-Z]{5}) \| [^{]*/\1 /; s/\} \| .*/}/; s/"(detail|hint)\\*":\\*"[^"\]*\\*"//g; s/^( *400 \|).*/\1/; /^[-+]+$/d; s/ +/ /g' "$1"
}

# Starts a server with the extension. From then on $conninfo and libpq's own variables name it, as its superuser.
start_server() { # [-c NAME=VALUE ...]
  cluster=$work/c
  conninfo=$(tests/support/cluster.sh start "$cluster" "$@")
  export PGHOST=$cluster PGPORT=5432 PGUSER=postgres PGDATABASE=postgres
}
# The same, with a log that shows whether the extension has taken its shortcut. SHORTCUT=off keeps it from that.
start_watched_server() { # [-c NAME=VALUE ...]
  local module=''
  [ "${SHORTCUT:-on}" = on ] || module=$(tests/support/module.sh tests/support/audit_hook.cpp "$work")
  start_server -c log_min_messages=debug1 -c "session_preload_libraries=$module" "$@"
}
test_shortcut() { # WHAT...: for which the tests must have taken it, unless it is off
  local what
  if [ "${SHORTCUT:-on}" = on ]; then
    for what; do test_that "a $what has taken the shortcut" grep -m 1 "has taken the shortcut for a $what" "$cluster/log"; done
  else
    test_nothing 'nothing has taken the shortcut' "$(grep -m 1 'has taken the shortcut' "$cluster/log")"
  fi
}
# The cleanup leaves a partition to its next run if it waits 50 ms for a lock, and autovacuum can hold one on a catalog for that
# long. So the SQL tests, which count the partitions of each run, go without it. The isolation test maintenance plays its part.
stop_autovacuum() { sql postgres 'ALTER SYSTEM SET autovacuum = off' 'SELECT pg_reload_conf()' >/dev/null; }
# Replaces the server with a new one that has Debian's defaults, and no role but postgres. PGHOST and PGPORT stand for the default
# socket, so host=localhost needs a password. From then on, sudo is tests/support/stock/sudo.
start_stock_server() {
  cluster=$work/c
  [ ! -e "$cluster" ] || tests/support/cluster.sh stop "$cluster"
  unset PGUSER PGDATABASE PGPASSWORD PGPASSFILE PGOPTIONS
  PGPORT=$(free_port) USER=$(id -un)
  tests/support/cluster.sh stock "$cluster" "$PGPORT" >/dev/null
  export STOCK_CLUSTER=$cluster PGHOST=$cluster PGPORT PGPASSFILE=$work/pgpass USER
  rm -f "$PGPASSFILE"
  PATH=$PWD/tests/support/stock:$PATH
}
# A port for a service that starts later, or more than once. Linux gives no port below 32768 to another suite that asks for any.
free_port() {
  python3 - <<'PYTHON'
import contextlib, random, socket
while True:
    with contextlib.suppress(OSError), socket.socket() as probe:
        probe.bind(("127.0.0.1", random.randrange(20000, 32768)))
        print(probe.getsockname()[1])
        break
PYTHON
}
start_http_server() { # COMMAND...: sets $server and $url
  : >"$work/server"
  set -m # a process group of its own, so that a test can kill the server with all of its workers
  "$@" >"$work/server" 2>&1 </dev/null &
  server=$!
  set +m
  # The line that says where it listens is the event to wait for.
  url=$(await_text 'listening (on|at:) http://[^ ]+' "$work/server" "$server") || exit 1
  url=${url##* }
}
# Puma on Ruby 3.3 can deadlock in a graceful stop, while it closes its own pipes.
stop_service() { # PID
  if grep -qs ^puma "/proc/$1/cmdline"; then kill -KILL "$1"; else kill "$1"; fi
  wait "$1" || true
}
new_database() { # NAME [FOLDER...]: with the tables of these migrations; without a folder, those of migrations/
  local folder
  psql --no-psqlrc --quiet --command "CREATE DATABASE $1${ENCODING:+ ENCODING $ENCODING LOCALE 'C' TEMPLATE template0}"
  for folder in "${@:2}"; do migrations/migrate up "dbname=$1" "$folder" >/dev/null; done
}
# Runs each statement in a transaction of its own. Prints the rows, or the error with its SQLSTATE.
sql() { # DATABASE-OR-CONNINFO STATEMENT...
  local statement arguments=()
  for statement in "${@:2}"; do arguments+=(--command "$statement"); done
  PGOPTIONS='-c client_min_messages=warning' \
    psql --no-psqlrc --quiet --tuples-only --no-align --set ON_ERROR_STOP=1 --set VERBOSITY=verbose --dbname "$1" "${arguments[@]}"
}
is() { # EXPECTED DATABASE-OR-CONNINFO STATEMENT...
  local actual
  actual=$(sql "${@:2}" 2>&1) || true
  [ "$actual" = "$1" ] || { printf 'expected: %s\nactual:   %s\n' "$1" "$actual"; return 1; }
}
refuses() { # TEXT DATABASE-OR-CONNINFO STATEMENT...: one of them fails, and the error contains the text
  local status=0
  sql "${@:2}" >"$work/said" 2>&1 || status=$?
  cat "$work/said"
  [ "$status" != 0 ] || { echo 'it succeeded' && return 1; }
  grep -qF -e "$1" "$work/said"
}
# The proxy of the conformance program, in front of the server. Sets $port.
# With POOLER=pgbouncer, PgBouncer stands between the two. It gives each transaction the next of its connections, as the role "service".
start_protocol_proxy() {
  local target=("$PGHOST" "$PGPORT")
  case ${POOLER:-} in
    '') ;;
    pgbouncer)
      tests/support/pgbouncer.sh start "$work/pooler" "host=$PGHOST" service >/dev/null
      target=("$work/pooler" 6432)
      ;;
    *) echo "POOLER has to be pgbouncer or empty, not $POOLER" >&2 && exit 2 ;;
  esac
  : >"$work/proxy"
  tests/conformance/protocol/proxy.py "${target[@]}" >"$work/proxy" &
  port=$(await_text '[0-9]+$' "$work/proxy" $!)
}
# A server with that proxy, and a database for the conformance program, which the role "service" can use.
start_protocol_server() { # DATABASE extension|portable
  start_server -c deadlock_timeout=50ms
  start_protocol_proxy
  new_protocol_database "$@"
}
new_protocol_database() { # DATABASE extension|portable
  new_database "$1"
  migrations/migrate "${2/extension/up}" "dbname=$1" >/dev/null
  sql "$1" 'CREATE ROLE service LOGIN' "SELECT FROM idempotency_grant('service')" \
    'CREATE ROLE conformance_visitor ROLE service'
  psql --no-psqlrc --quiet --dbname "$1" --file tests/conformance/protocol/setup.sql
}
# The C++ library as users have it, but under its own prefix, which pkg-config then names.
install_library() {
  DESTDIR=$work/root cmake --install "$build" >/dev/null
  PKG_CONFIG_PATH=$(find "$work/root" -name pkgconfig)
  export PKG_CONFIG_PATH
}
# The applications in Node, with the package that npm makes, in $work/apps.
install_node_services() {
  local modules archive package=$work/apps/node_modules/pg-idempotency
  modules=$(tests/support/node_modules.sh "$build") || return 1
  archive=$(npm pack --silent --pack-destination "$work" ./client/node) || return 1
  # All suites share these. A suite can install other versions into $work/apps, where Node looks first.
  ln -sfn "$modules" "$work/node_modules"
  cp -r "$apps" "$work/apps"
  mkdir -p "$package"
  tar -xf "$work/$archive" -C "$package" --strip-components=1
}

deadline_seconds=300 # of each wait, enough for a very slow machine
# Waits until a pattern appears in a file, and prints the match. It gives up early if the writing process has ended.
await_text() { # PATTERN FILE [PID]
  local begin=$SECONDS
  until grep -s -m 1 -oiE "$1" "$2"; do
    if ((SECONDS - begin >= deadline_seconds)) || ! kill -0 "${3:-$$}"; then
      echo "waited $((SECONDS - begin)) seconds in vain for '$1' in $2:" | cat - "$2" >&2
      return 1
    fi
    sleep 0.05
  done
}
await_port() { # PORT PID: of an HTTP server
  local begin=$SECONDS
  until curl --silent --output /dev/null "http://127.0.0.1:$1"; do
    if ((SECONDS - begin >= deadline_seconds)) || ! kill -0 "$2"; then
      echo "waited $((SECONDS - begin)) seconds in vain for a server on port $1" >&2
      return 1
    fi
    sleep 0.05
  done
}
becomes() { # EXPECTED DATABASE-OR-CONNINFO STATEMENT...
  local begin=$SECONDS
  until is "$@" >"$work/latest"; do
    if ((SECONDS - begin >= deadline_seconds)); then
      echo "waited $deadline_seconds seconds in vain for: ${*:3}" | cat - "$work/latest" >&2
      return 1
    fi
    sleep 0.05
  done
}
