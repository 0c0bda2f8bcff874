# The keys that an older version stores, and how a test sees that they replay. Sourced by the scripts of this folder.
# shellcheck shell=bash
. "$(dirname "${BASH_SOURCE[0]}")/../../support/lib.sh"

PATH=$("$pg_config" --bindir):$PATH # psql starts three times as fast without the wrapper of Debian
version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" sql/extension/pg_idempotency.control)
principal="'01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa'"
key() { echo "01890a5d-ac96-7b7c-8f89-37c3d0a6c00$1"; }
begin="SELECT outcome FROM idempotency_begin($principal, '$(key 9)', 'a', sha256('x'))"
request_of() { # USER, as a literal of SQL
  echo "jsonb_build_object('user', $1, 'key', '$(key 9)', 'action', 'a', 'fingerprint', encode(sha256('x'), 'hex'))"
}
add_a_user="SELECT next FROM idempotency_open($(request_of "'new'"))"

# Each kind of response of format 1. All versions have these functions with these arguments.
store() { # DATABASE
  local responses=("1, 201, '{\"id\": \"01890a5d-ac96-7b7c-8f89-37c3d0a6d001\", \"price\": 1.50, \"version\": 3}', '01890a5d-ac96-7b7c-8f89-37c3d0a6d001'"
    '3, 204' "4, 201, '{\"one_time_secret\": true}'" "5, 200, '\"Zoë\"'") response
  sql "$1" "INSERT INTO principals VALUES ($principal)" \
    "SELECT FROM idempotency_save_final($principal, '$(key 2)', 'orders.create', sha256('x'), 422, '{\"code\": \"sold_out\", \"status\": 422}')"
  for response in "${responses[@]}"; do
    sql "$1" BEGIN "SELECT FROM idempotency_begin($principal, '$(key "${response%%,*}")', 'orders.create', sha256('x'))" \
      "SELECT FROM idempotency_complete($principal, '$(key "${response%%,*}")', ${response#*, })" COMMIT
  done
}
# A client gets these responses since 1.0.
replays() { # DATABASE
  sql "$1" "SELECT status, headers->>'ETag', headers->>'Location', headers->>'Idempotent-Replay', coalesce(body::json->>'reason', body)
    FROM generate_series(1, 5) AS n, idempotency_begin_request($principal, '01890a5d-ac96-7b7c-8f89-37c3d0a6c00' || n, 'orders.create', sha256('x'), '/orders/{resource_id}')" >"$work/replayed"
  diff - "$work/replayed" <<'TEXT'
201|"3"|/orders/01890a5d-ac96-7b7c-8f89-37c3d0a6d001|true|{"id": "01890a5d-ac96-7b7c-8f89-37c3d0a6d001", "price": 1.50, "version": 3}
422|||true|{"code": "sold_out", "status": 422}
204|||true|
409|||true|one_time_secret
200|||true|"Zoë"
TEXT
}
begins() { is started "$1" BEGIN "${@:2}" "$begin" ROLLBACK; } # DATABASE STATEMENT...
update() {                                                     # DATABASE
  migrations/migrate up "dbname=$1" && is "$version" "$1" 'SELECT idempotency_version()' && [ "$(migrations/migrate up "dbname=$1")" = 'nothing to do' ]
}

# The SQL-only installations of 1.3 and later come from git. The scripts of the extension are in sql/released.
has_history() { tests/released/unpack.sh --possible; }
has_history || echo '# leaving out the SQL-only installations of 1.3 and later, because this tree lacks their git history'
schema_of() { echo "tests/released/$1/client/node/schema.sql"; } # VERSION
# From version 1.3 on, an installation needs no checkout. For the schema idempotency, the packages of 1.3 run schema.sql with two other values.
install_as_package() { # DATABASE extension|portable public|idempotency VERSION
  local control as_package="s/\(new_schema = \)'public'/\1'idempotency'/; s/\(edition = \)'portable'/\1'any'/"
  local run=(psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname "$1")
  # Meanwhile, the server offers that version of the extension.
  control=$cluster/root$("$pg_config" --sharedir)/extension/pg_idempotency.control
  sed -i "s/^default_version = .*/default_version = '$4'/" "$control"
  case $2/$3 in
    extension/public) sql "$1" 'CREATE EXTENSION IF NOT EXISTS pg_idempotency' 'SELECT idempotency_install()' >/dev/null ;;
    portable/public) "${run[@]}" --file "$(schema_of "$4")" ;;
    */idempotency) sed "1,/^-- The packages run/{$as_package}" "$(schema_of "$4")" | "${run[@]}" ;;
  esac
  sed -i "s/^default_version = .*/default_version = '$version'/" "$control"
}
# Its users update in the way in which they installed. In an empty database, this makes a new installation.
install_this_version() { # DATABASE extension|portable public|idempotency
  case $2/$3 in
    extension/public) sql "$1" 'CREATE EXTENSION IF NOT EXISTS pg_idempotency' 'ALTER EXTENSION pg_idempotency UPDATE' 'SELECT idempotency_install()' ;;
    portable/public) psql --no-psqlrc --quiet --dbname "$1" --file client/node/schema.sql ;;
    */idempotency) PGDATABASE=$1 "$work/node/node_modules/.bin/pg-idempotency" install ;;
  esac
}

# The command of the manual for many guests.
drop_foreign_key() { # DATABASE
  sql "$1" "SET lock_timeout = '5s'" 'ALTER TABLE idempotency_keys DROP CONSTRAINT idempotency_keys_principal_id_fkey'
}

# The definition, the comment, the owner and the grants of each of our objects.
# An update skips a function if only the comments in its body have changed, so those are left out.
# This does not use sql/scripts.sh, because a bug in that script would then hide itself.
objects() { # DATABASE
  local tag='[$][a-z]+[$]'
  local quoted="'[^']*'|\"[^\"]*\"|$tag(?:(?!$tag).)*$tag"
  sql "$1" "
    SELECT replace(pg_get_functiondef(oid), prosrc, regexp_replace(prosrc, \$\$($quoted)|\n? *--[^\n]*\$\$, '\1', 'g')),
      obj_description(oid, 'pg_proc'), proowner::regrole, ARRAY(SELECT unnest(proacl)::text ORDER BY 1)
    FROM pg_proc WHERE proname LIKE 'idempotency%' ORDER BY oid::regprocedure::text" "
    SELECT pg_get_viewdef(oid), reloptions, obj_description(oid, 'pg_class'), relowner::regrole, ARRAY(SELECT unnest(relacl)::text ORDER BY 1)
    FROM pg_class WHERE relname = 'idempotency_waiting'" "
    SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgname LIKE 'idempotency%'" "
    SELECT pg_describe_object(classid, objid, 0) FROM pg_depend JOIN pg_extension AS e ON e.oid = refobjid WHERE extname = 'pg_idempotency' ORDER BY 1"
}
is_like() { # FRESH-DATABASE DATABASE
  objects "$1" >"$work/fresh" && objects "$2" >"$work/updated" && diff "$work/fresh" "$work/updated"
}

# Each release has three services that store its new kinds of keys:
#   1.2   redirects, forms, uploads, and requests in steps
#   1.3   tenants, guests and binary bodies
#   1.4   own commits and cookies
#   1.5   keys that are text, and headers that are not UTF-8
#   1.7   keys that an operator has resolved
#   1.8   keys after a 307 or 308, reopened cases, removed secrets, and messages
. tests/released/1.3/stored/requests.sh
. tests/released/1.4/stored/requests.sh
. tests/released/1.5/stored/requests.sh
. tests/released/1.7/stored/requests.sh
. tests/released/1.8/stored/requests.sh
create_effects() { sql "$1" 'CREATE TABLE effects (id serial PRIMARY KEY, name text)'; } # DATABASE
use_packages() {                                                                         # FOLDER: has the folders node, python and ruby
  rm -rf "$work/node" && mkdir "$work/node"
  npm install --silent --no-audit --no-fund --install-links --prefix "$work/node" @hono/node-server@1 express@5 hono@4 koa@3 multer@2 pg "$1/node"
  export PYTHONPATH=$1/python RUBYLIB=$1/ruby/lib PYTHONDONTWRITEBYTECODE=1
}
use_services() { # VERSION
  release=${1/./_} stored=$PWD/tests/released/$1/stored
  shown_headers='%header{location} %header{content-type}'
  case $1 in
    1.3) shown_headers+=' %header{content-disposition} %header{etag}' ;;
    1.4) shown_headers+=' %header{set-cookie}' ;;
    1.5) shown_headers+=' %header{content-disposition}' ;;
  esac
}
send() { # KEY-NUMBER PATH CURL-OPTION...: prints the response in one line. Without a number, the request has no header.
  curl --silent --show-error ${1:+--header "Idempotency-Key: $(key "$1")"} "${@:3}" "$url$2" --output "$work/body" \
    --write-out "$service $2 %{http_code} $shown_headers replay=%header{idempotent-replay} " | cat -v
  tr -d '\n' <"$work/body" | cat -v && echo .
}
requests_1_2() { # down|up: the bank
  send 1 /redirect --json '{"sku": "A-1"}'
  send 2 '/redirect?next=%2Fa&b' --json '{"sku": "A-1"}'
  send '' /form --data "idempotency_key=$(key 3)&name=Zo%C3%AB+B&tags[]=a&tags[]=b"
  send 4 /upload --form title=receipt --form 'file=two words;filename=a.txt;type=text/plain'
  send '' /upload --form "idempotency_key=$(key 5)" --form 'file=Grüße;filename=b.txt'
  [ "$service" != express ] || send 6 /web --json '{"sku": "A-1"}'
  [ "$service" = rails ] || send 7 /steps --json '{"amount": 5}' --header "Bank: $1"
}
with_each_service() { # DATABASE COMMAND...
  local service
  cp "$stored/service.mjs" "$work/node"
  for service in express flask rails; do
    case $service in
      express) PGDATABASE=$1 start_http_server node "$work/node/service.mjs" ;;
      flask) PGDATABASE=$1 start_http_server gunicorn --bind 127.0.0.1:0 --pythonpath "$stored" service:app ;;
      rails) PGDATABASE=$1 start_http_server puma --bind tcp://127.0.0.1:0 "$stored/service.ru" ;;
    esac
    PGDATABASE=$1 "${@:2}"
    stop_service "$server"
  done
}
# Each request gets its first response again. Those in steps, whose bank was down, go on with their second step.
# A payment with own commits runs again, unless its outcome is unknown.
goes_on() { # DATABASE FILE-WITH-FIRST-RESPONSES
  local half_done=' /steps | /orders\?taken | /payments\?'
  with_each_service "$1" "requests_$release" up >"$work/retries"
  diff <(grep -vE "$half_done" "$2" | sed 's/ replay= / replay=true /') <(grep -vE "$half_done" "$work/retries") || return 1
  grep -E "$half_done" "$work/retries"
  "finished_the_rest_$release" "$1"
}
finished_the_rest_1_2() { # DATABASE
  [ "$(grep -c ' /steps 201 .* same key: true' "$work/retries")" = 2 ] &&
    is '20|12' "$1" 'SELECT count(*), count(*) FILTER (WHERE name ~ '"'redirect|upload'"') FROM effects'
}
finished_the_rest_1_3() { # DATABASE
  [ "$(grep -c ' /steps 201 .* same key: true' "$work/retries")" = 6 ] &&
    [ "$(grep -c ' /orders?taken 422 .*idempotency_key_reuse' "$work/retries")" = 3 ] &&
    is '69|9|9' "$1" "SELECT count(*), count(*) FILTER (WHERE name ~ 'reserve'), count(*) FILTER (WHERE name ~ 'finish') FROM effects"
}
finished_the_rest_1_4() { # DATABASE
  [ "$(grep -c ' /payments?marked 409 .*outcome_unknown' "$work/retries")" = 3 ] &&
    [ "$(grep -cE ' /payments\?(unmarked|temporary) 201 ' "$work/retries")" = 6 ] &&
    is '12|6' "$1" "SELECT count(*), count(*) FILTER (WHERE name ~ 'payment') FROM effects"
}
finished_the_rest_1_5() { # DATABASE
  [ "$(grep -c ' /payments?temporary 201 ' "$work/retries")" = 3 ] &&
    is '8|3' "$1" "SELECT count(*), count(*) FILTER (WHERE name ~ 'payment') FROM effects"
}
finished_the_rest_1_7() { # DATABASE
  [ "$(grep -cE ' /refunds (201|303) .* replay=true ' "$work/retries")" = 6 ] &&
    is 6 "$1" 'SELECT count(*) FROM effects'
}
finished_the_rest_1_8() { # DATABASE
  [ "$(grep -c ' /payments?followed 201 .* replay= ' "$work/retries")" = 3 ] &&
    [ "$(grep -c ' /payments?reopened 409 .*outcome_unknown' "$work/retries")" = 3 ] &&
    [ "$(grep -c ' /payments?reopened 201 .* replay=true 19' "$work/retries")" = 3 ] &&
    is in_progress "$1" "UPDATE idempotency_keys SET created_at = now() - interval '30 min' WHERE key = '$(key 6)'" \
      "SELECT outcome FROM idempotency_lookup('rails', '$(key 6)')" &&
    is '24|3' "$1" "SELECT count(*), count(*) FILTER (WHERE name = 'message') FROM effects"
}
