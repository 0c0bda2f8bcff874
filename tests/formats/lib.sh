# Loads the recorded rows of a format, and sees that they replay. record.sh describes the files.
# Sourced after tests/support/lib.sh.
# shellcheck shell=bash

principal="'01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa'"
key() { echo "01890a5d-ac96-7b7c-8f89-37c3d0a6c00$1"; }

create_effects() { sql "$1" 'CREATE TABLE IF NOT EXISTS effects (id serial PRIMARY KEY, name text)'; } # DATABASE
load_rows() {                                                                                          # DATABASE FILE
  create_effects "$1"
  psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname "$1" --file "$2" >/dev/null
}

# The SQL functions have stored the rows of format 1, so they replay them too.
format_1_replays() { # DATABASE
  sql "$1" "SELECT status, headers->>'ETag', headers->>'Location', headers->>'Idempotent-Replay', coalesce(body::json->>'reason', body)
    FROM generate_series(1, 5) AS n,
      idempotency_begin_request($principal, '$(key '')' || n, 'orders.create', sha256('x'), '/orders/{resource_id}')" |
    diff tests/formats/1/responses -
}

# The other formats come from services in Node, Python and Rails.
use_packages() { # FOLDER: has the folders node, python and ruby
  local modules archive package=$work/node/node_modules/pg-idempotency
  modules=$(tests/support/node_modules.sh "$build")
  archive=$(npm pack --silent --pack-destination "$work" "$1/node")
  ln -sfn "$modules" "$work/node_modules"
  rm -rf "$package" && mkdir -p "$package"
  tar -xf "$work/$archive" -C "$package" --strip-components=1
  export PYTHONPATH=$1/python RUBYLIB=$1/ruby/lib PYTHONDONTWRITEBYTECODE=1
}
use_services() { # FORMAT
  stored=$PWD/tests/formats/$1
  services=$stored # unless its requests.sh names those of another format
  # shellcheck source=/dev/null
  . "$stored/requests.sh"
}
send() { # KEY-NUMBER PATH CURL-OPTION...: prints the response in one line. Without a number, the request has no header.
  curl --silent --show-error ${1:+--header "Idempotency-Key: $(key "$1")"} "${@:3}" "$url$2" --output "$work/body" \
    --write-out "$service $2 %{http_code} $(printf '%%header{%s} ' "${compared_headers[@]}")replay=%header{idempotent-replay} " | cat -v
  tr -d '\n' <"$work/body" | cat -v && echo .
}
with_each_service() { # DATABASE COMMAND...
  local service
  cp "$services/service.mjs" "$work/node"
  for service in express flask rails; do
    case $service in
      express) PGDATABASE=$1 start_http_server node "$work/node/service.mjs" ;;
      flask) PGDATABASE=$1 start_http_server gunicorn --no-control-socket --bind 127.0.0.1:0 --pythonpath "$services" service:app ;;
      rails) PGDATABASE=$1 start_http_server puma --bind tcp://127.0.0.1:0 "$services/service.ru" ;;
    esac
    PGDATABASE=$1 "${@:2}"
    stop_service "$server"
  done
}

# Each request gets its first response again. Those in steps, whose bank was down, go on with their second step.
# A payment with own commits runs again, unless its outcome is unknown.
services_replay() { # DATABASE FILE-WITH-FIRST-RESPONSES
  local half_done=' /steps | /orders\?taken | /payments\?'
  with_each_service "$1" requests up >"$work/retries"
  diff <(grep -vE "$half_done" "$2" | sed 's/ replay= / replay=true /') <(grep -vE "$half_done" "$work/retries") || return 1
  grep -E "$half_done" "$work/retries" || true
  finished_the_rest "$1"
}
