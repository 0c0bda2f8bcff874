# Follows the first screen of a package's README word by word, in a new folder and a new database.
# Only three things differ: the port, the folder of the server's socket, and that of the checkout.
# Sourced by tests/docs/packages.sh and tests/packaging/anywhere.sh, after start_server.
# shellcheck shell=bash

tests/support/packages.sh python3-venv ruby-bundler
port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
checkout=$work/pg_idempotency # a copy, because pip builds in the folder
mkdir "$checkout"
tests/support/files.sh | grep '^client/' | tar --create --files-from=- | tar --extract --directory="$checkout"
# The reader can create databases and nothing else, as on a managed server.
sql postgres 'CREATE ROLE reader LOGIN CREATEDB'

as_here() { sed "s|~/pg_idempotency|$checkout|; s|/var/run/postgresql|$PGHOST|; s/8080/$port/"; }
first_screen() { sed '/^## /,$d; /^<!-- /d' "client/$1/README.md"; } # PACKAGE

# The one block of a page that has this text.
block() { # PAGE TEXT
  awk -v text="$2" '
    /^```[a-z]+$/ { code = ""; next }
    /^```$/ { if (index(code, text)) { printf "%s", code; found++ } next }
    { code = code $0 "\n" }
    END { exit found != 1 }' "$1" | as_here
}
# The one piece of code in the sentences of a page that has this text.
in_sentence() { # PAGE TEXT
  code_in_sentences "$1" | grep -F -e "$2" | awk '{ print } END { exit NR != 1 }' | as_here
}
code_in_sentences() { # PAGE...
  awk '/^```/ { shown = !shown; next } !shown' "$@" | grep -oE '`[^`]+`' | tr -d '`' | sort -u
}

# The reader's terminal. It keeps its variables from one call to the next.
open_terminal() { # NAME
  terminal=$work/$1
  mkdir -p "$terminal/shop"
  echo 'unset PGDATABASE; export PGUSER=reader PYTHONDONTWRITEBYTECODE=1' >"$terminal/state"
}
typed() { # COMMANDS
  env --chdir="$terminal/shop" bash -eo pipefail -c ". ../state; $1
    { export -p; declare -p time random key request 2>/dev/null || true; } >>../state"
}
start_service() { # [COMMAND]: without one, the last service starts again
  [ $# = 0 ] || service_command=$1
  env --chdir="$terminal/shop" bash -c ". ../state; exec $service_command" >>"$terminal/service" 2>&1 &
  service=$!
  until curl --silent --output /dev/null "http://127.0.0.1:$port"; do
    kill -0 "$service" || { cat "$terminal/service" && return 1; }
    sleep 0.1
  done
}
end_service() {
  if kill -0 "${service:-}" 2>/dev/null; then stop_service "$service"; fi
  service=
}
restart_service() { end_service && start_service; }

# A console block shows the status, the header of a replay and the body. Rack 3 has lower case.
shown_part() { tr -d '\r' | sed -nE 's/^idempotent-replay/Idempotent-Replay/; /^(HTTP\/|Idempotent-Replay|\{)/p'; }
follow_console() { # FILE
  local line
  : >"$terminal/printed"
  while IFS= read -r line <&3; do
    case $line in
      *' &') start_service "${line% &}" ;;
      *) typed "$line" >>"$terminal/printed" ;;
    esac || return 1
  done 3< <(sed -n 's/^\$ //p' "$1")
  diff <(grep -v '^\$' "$1") <(shown_part <"$terminal/printed") || { cat "$terminal/service" && return 1; }
}
# The last code before a block names its file. If that paragraph says "Add", the file exists.
follow() { # PACKAGE [SED-SCRIPT]: the script changes the page first. The service keeps running.
  local kind mode file part=0
  end_service
  sql postgres 'DROP DATABASE IF EXISTS '{shop,shop_development,shop_test}' WITH (FORCE)'
  first_screen "$1" | sed "${2:-}" | as_here | awk -v folder="$terminal" '
    /^```[a-z]+$/ {
      count = split(paragraph, pieces, "`")
      print substr($0, 4), (paragraph ~ /Add / ? "add" : "save"), pieces[count - 1]
      file = folder "/block" ++blocks; next
    }
    /^```$/ { file = ""; next }
    file { print >file; next }
    NF { paragraph = (previous ? paragraph " " : "") $0 }
    { previous = NF }' >"$terminal/blocks"
  while read -r kind mode file <&4; do
    part=$((part + 1))
    case $kind:$mode in
      sh:*) typed "$(cat "$terminal/block$part")" ;;
      console:*) follow_console "$terminal/block$part" ;;
      *:add) cat "$terminal/block$part" >>"$terminal/shop/$file" ;;
      *:save) cp "$terminal/block$part" "$terminal/shop/$file" ;;
    esac || return 1
  done 4<"$terminal/blocks"
  grep -qi '^Idempotent-Replay: true' "$terminal/printed"
}

# The application that the README of the gem begins with. It has only the gems that Debian has here.
new_rails_application() {
  local command
  command=$(in_sentence client/ruby/README.md 'rails new') &&
    env --chdir="$terminal" bash -c "$command --minimal --skip-bundle --skip-git --skip-listen --quiet" &&
    printf "gem '%s', require: false\n" activerecord pg puma railties >"$terminal/shop/Gemfile" &&
    typed "export GEM_HOME=$terminal/gems"
}

# The database has one order, and the SQL-only installation in the schema idempotency.
has_one_order() { # DATABASE
  is 1 "$1" 'SELECT count(*) FROM orders' &&
    is '1|0' "$1" 'SELECT count(*), (SELECT count(*) FROM pg_extension WHERE oid > 16383) FROM idempotency.idempotency_keys'
}
