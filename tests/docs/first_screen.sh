# Follows the first screen of a package's README word by word, in a new folder and a new database.
# Only three things differ: the port, the folder of the server's socket, and that of the checkout.
# Sourced by tests/docs/packages.sh and tests/packaging/anywhere.sh. It starts a stock server.
# shellcheck shell=bash

tests/support/packages.sh ruby-bundler
port=$(free_port)
checkout=$work/pg_idempotency # a copy, because pip builds in the folder
mkdir "$checkout"
tests/support/files.sh | grep '^client/' | tar --create --files-from=- | tar --extract --directory="$checkout"
# The reader can create databases and nothing else, as on a managed server.
start_stock_server
sudo -u postgres createuser --createdb "$USER"
reader="host=$cluster user=$USER"
# The test itself checks the results as the superuser. The reader's terminal has none of these variables.
sudo -u postgres psql --quiet --command "ALTER ROLE postgres PASSWORD 'of the test'"
export PGHOST=localhost PGUSER=postgres PGPASSWORD='of the test' PGDATABASE=postgres

as_here() { sed "s|~/pg_idempotency|$checkout|; s|/var/run/postgresql|$cluster|; s/8080/$port/"; }
example() { tests/support/manual.py example "$1" | sed "${2:-}" | as_here; } # LABEL [SED-SCRIPT]

# The reader's terminal. It keeps its variables from one call to the next.
open_terminal() { # NAME
  terminal=$work/$1
  mkdir -p "$terminal/shop"
  echo "unset PGUSER PGPASSWORD PGDATABASE IDEMPOTENCY_SECRET; export PGHOST=$cluster PYTHONDONTWRITEBYTECODE=1" >"$terminal/state"
}
typed() { # COMMANDS
  env --chdir="$terminal/shop" bash -eo pipefail -c ". ../state; $1
    { export -p; declare -p time random key request 2>/dev/null || true; } >>../state"
}
start_service() { # [COMMAND]: without one, the last service starts again
  [ $# = 0 ] || service_command=$1
  env --chdir="$terminal/shop" bash -c ". ../state; exec $service_command" >>"$terminal/service" 2>&1 &
  service=$!
  await_port "$port" "$service" || { cat "$terminal/service" && return 1; }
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
# The service keeps running afterwards.
follow() { # PACKAGE [SED-SCRIPT]: the script changes where the package comes from
  local commands
  end_service
  sql postgres 'DROP DATABASE IF EXISTS '{shop,shop_development,shop_test}' WITH (FORCE)'
  if [ "$1" = ruby ]; then
    example ruby-gem "${2:-}" >>"$terminal/shop/$(example ruby-gem-file)" || return 1
  fi
  commands=$(example "$1-install" "${2:-}") && typed "$commands" &&
    example "$1-hello" >"$terminal/shop/$(example "$1-hello-file")" &&
    example "$1-requests" >"$terminal/requests" && follow_console "$terminal/requests" &&
    grep -qi '^Idempotent-Replay: true' "$terminal/printed"
}

# The application that the README of the gem begins with. It has only the gems that Debian has here.
new_rails_application() {
  local command
  command=$(example rails-new) &&
    env --chdir="$terminal" bash -c "$command --minimal --skip-bundle --skip-git --skip-listen --quiet" &&
    printf "gem '%s', require: false\n" activerecord pg puma railties >"$terminal/shop/Gemfile" &&
    typed "export GEM_HOME=$terminal/gems"
}

# The database has one order, and the SQL-only installation in the schema idempotency.
has_one_order() { # DATABASE
  is 1 "$1" 'SELECT count(*) FROM orders' &&
    is '1|0' "$1" 'SELECT count(*), (SELECT count(*) FROM pg_extension WHERE oid > 16383) FROM idempotency.idempotency_keys'
}
