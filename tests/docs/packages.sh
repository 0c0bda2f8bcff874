#!/usr/bin/env bash
# Follows the first screen of each package's README, and the labelled examples of packages.md. Prints a line per step.
# Each installation is where the package's own command puts it, outside of the search path.
# The tests of each package run the other blocks of its README.
. "$(dirname "$0")/../support/lib.sh"
install_python_packages

. tests/docs/first_screen.sh
uuid4=6f1d2c3b-4a59-4e68-9b7a-0c1d2e3f4a5b uuid7=01890a5d-ac96-7b7c-8f89-37c3d0a6c001

# Sends an order twice. Each response is its status, with "true" behind it for a replay.
responses_are() { # EXPECTED KEY [PATH [TOKEN]]
  local actual
  actual=$(for _ in 1 2; do
    curl --silent --output /dev/null --write-out '%{http_code}%header{idempotent-replay} ' \
      --header "Authorization: Bearer ${4:-secret}" --header "Idempotency-Key: $2" \
      --json '{"sku":"B-2","quantity":1}' "http://127.0.0.1:$port${3:-/orders}"
  done)
  [ "$actual" = "$1 " ] || { echo "expected: $1, actual: $actual" && cat "$terminal/service" && return 1; }
}
run_example() { # LABEL DATABASE-OR-CONNINFO
  local statement
  statement=$(example "$1") && sql "$2" "$statement"
}
key_of() { example "$1-requests" | grep -oP 'Idempotency-Key: \K[\w-]+' | sed -n 1p; } # PACKAGE

first_screen_works() { # PACKAGE DATABASE
  test_that "$1: the first screen ends with a replay" follow "$1"
  test_that "$1: it has made one order" has_one_order "$2"
  test_that "$1: a stranger gets no replay" responses_are '401 401' "$(key_of "$1")" /orders wrong
  test_that "$1: it accepts a random UUID too" responses_are '201 201true' "$uuid4"
}
shows() { example "$1" | diff - <(as_here <"$2"); } # LABEL FILE

# Breaks an installation in two ways. The command has to report the one, and repair the other.
checks_installation() { # DATABASE COMMAND
  local keys=idempotency.idempotency_keys
  sql "$1" "ALTER TABLE $keys ADD CONSTRAINT planted CHECK (false) NOT VALID" &&
    ends_with 1 planted typed "$2" &&
    sql "$1" "ALTER TABLE $keys DROP CONSTRAINT planted" 'DROP FUNCTION idempotency.idempotency_version' &&
    typed "$2" && is t "$1" "SELECT count(*) > 0 AND idempotency.idempotency_version() <> '' FROM $keys"
}

# Node.

rolls_out_one_route() {
  {
    echo "const routes = $(grep -oP "^ +\*   \K\{ '/\*\*'.*" client/node/src/index.d.ts);" &&
      sed "s|req.user?.id }|req.user?.id, routes }|; s|'/orders'|['/orders', '/returns']|" "$terminal/shop/hello.mjs"
  } >"$terminal/shop/gradual.mjs" && end_service && start_service 'node gradual.mjs' &&
    responses_are '201 201true' "${uuid7/c001/c002}" && responses_are '201 201' "${uuid7/c001/c003}" /returns
}
forgets_keys() {
  responses_are '201 201true' "$uuid7" && run_example packages-forget-keys "dbname=shop $reader" &&
    responses_are '201 201true' "$uuid7"
}
runs_without_package() {
  sed '/protect/d' "$terminal/shop/hello.mjs" >"$terminal/shop/plain.mjs" && end_service &&
    start_service 'node plain.mjs' && responses_are '201 201' "$uuid7"
}
open_call() { # ACTION: the same request in each call
  echo "idempotency.idempotency_open(jsonb_build_object('user', '7', 'action', '$1', 'key', md5('$1'), 'key_format', 'text',
    'fingerprint', repeat('0', 64)))"
}
store() { # ACTION RESPONSE BODY
  sql postgres "SELECT (idempotency.idempotency_close(claim, '$2', '$3')).next FROM $(open_call "$1")"
}
forgets_a_stored_secret() {
  store 'POST /projects/7/tokens' '{"status": 303, "headers": {"Location": "/?token=a"}, "has_effect": true}' '' &&
    is 'POST /projects/7/tokens' postgres "$(example packages-covered-actions)" &&
    run_example packages-forget-secrets postgres &&
    is '409|one_time_secret' postgres "SELECT status, convert_from(body, 'UTF8')::json ->> 'reason' FROM $(open_call 'POST /projects/7/tokens')"
}
finds_stored_secrets() {
  local json='{"status": 201, "headers": {"Content-Type": "application/json"}}'
  local whole='{"status": 201, "headers": {"Content-Type": "application/vnd.api+json"}}'
  sql postgres "INSERT INTO idempotency.principals VALUES (idempotency.idempotency_key('user', '7'))" &&
    store nested "$json" '{"user": {"accessToken": "a"}}' && store whole "$whole" '{"data":[{"password_hash":"a"}]}' &&
    store header '{"status": 204, "headers": {"X-Api-Key": "a"}}' '' && store spent '{"status": 201, "secret": true}' '' &&
    store harmless "$json" '{"tokens": 7, "password": null, "title": "a secret"}' &&
    is 5 postgres 'SELECT count(*) FROM idempotency.idempotency_keys' &&
    is $'header\nnested\nwhole' postgres "SELECT action FROM ($(example packages-stored-secrets | tr -d ';')) AS found WHERE action <> ''"
}
settles_a_case() { # LABEL WHAT-THE-RETRY-GETS
  local service='dbname=postgres options=-csearch_path=idempotency'
  local open="idempotency_open(jsonb_build_object('user', '42', 'action', 'refund', 'key', '$uuid4', 'key_format', 'uuid',
    'fingerprint', repeat('0', 64), 'attempt', gen_random_uuid()))"
  local retry="SELECT next, status, convert_from(body, 'UTF8') FROM $open"
  sql "$service" 'DELETE FROM idempotency_keys' "INSERT INTO principals VALUES (idempotency_key('user', '42')) ON CONFLICT DO NOTHING" \
    "SELECT (idempotency_close(claim, '{\"status\": 500, \"has_effect\": true}', '')).next FROM $open" &&
    is 1 "$service" 'SELECT cases FROM idempotency_open_cases()' &&
    sql "$service" "$(example settle-choose)" "$(example "$1")" && is "$2" "$service" "$retry"
}
is_taken_out() { # DATABASE
  run_example packages-drop-schema "dbname=$1 $reader" &&
    is '' "$1" "SELECT proname FROM pg_proc WHERE proname ~ 'idempotency'" \
      "SELECT relname FROM pg_class WHERE relname ~ 'idempotency|principals'" \
      "SELECT extname FROM pg_extension WHERE extname = 'pg_idempotency'"
}
installs_into_other_schema() {
  typed "createdb other; PGDATABASE=other npx pg-idempotency install $(example node-schema-option)" &&
    is 0 other 'SELECT count(*) FROM "NAME".idempotency_keys'
}
installs_from_code() {
  typed "createdb from_code; PGDATABASE=from_code node --input-type=module --eval \"
    import pg from 'pg'; import { install } from 'pg-idempotency';
    const pool = new pg.Pool({ allowExitOnIdle: true }); $(example node-install-call)\"" &&
    is 0 from_code 'SELECT count(*) FROM idempotency.idempotency_keys'
}

open_terminal node
test_that 'node: the README shows hello.mjs' shows node-hello client/examples/hello.mjs
first_screen_works node shop
test_that 'node: --schema chooses another schema' installs_into_other_schema
test_that 'node: install() does the same as the command' installs_from_code
test_that 'node: the command checks an installation' checks_installation shop "$(example node-check)"
test_that 'a test can forget the keys' forgets_keys
test_that 'a rollout can begin with one route' rolls_out_one_route
test_that 'SQL-only: the installation can be taken out' is_taken_out shop
test_that 'the service runs without it, and ignores the key' runs_without_package
end_service

# The extension.
test_that 'a superuser gets the extension' env --chdir="$terminal/shop" npx pg-idempotency install
test_that 'extension: it is there' is idempotency postgres "SELECT extnamespace::regnamespace FROM pg_extension WHERE extname ~ 'idem'"
test_that 'a function without its schema is seen' refuses 42883 postgres "SELECT idempotency_configure('key_format', 'text')"
test_that 'the query for stored secrets finds them in each kind of response' finds_stored_secrets
test_that 'a stored secret can be replaced, and its retry does not run' forgets_a_stored_secret
test_that 'the retry of a resolved case replays' settles_a_case own-commits-resolve 'send|201|{"refund": 17}'
test_that 'the retry of a released case runs' settles_a_case own-commits-release 'run||'
# All other statements in sentences, so that a new one is run too.
while IFS= read -r statement; do
  test_that "extension: $statement" sql postgres "$statement"
done < <(tests/support/manual.py sentences docs/packages.md client/*/README.md | sort -u |
  grep -E '^(SELECT .*\(|CALL |TRUNCATE |ALTER [A-Z]+ [a-z])')

# Python. FastAPI and Django are those of the tests, and the package is the one that pip has installed.

fastapi_replays() {
  example fastapi-hello >"$terminal/shop/api.py" && sql shop 'TRUNCATE orders' && end_service &&
    start_service "$venv/bin/python3 -m uvicorn --port $port api:app" &&
    responses_are '201 201true' "$uuid7" && is 1 shop 'SELECT count(*) FROM orders'
}
new_django_project() {
  typed 'django-admin startproject shop . && createdb shop_django' &&
    cp tests/docs/django_shop/{models,urls,auth,tests,hook_tests}.py "$terminal/shop/shop" &&
    {
      echo "DATABASES = {'default': {'ENGINE': 'django.db.backends.postgresql', 'NAME': 'shop_django'}}"
      echo "INSTALLED_APPS += ['shop']"
      example django-settings
    } >>"$terminal/shop/shop/settings.py" &&
    typed "$django manage.py makemigrations shop && $django $(example django-migrate)" &&
    end_service && start_service "$django manage.py runserver --noreload $port"
}
django_ignores_anonymous_key() { responses_are '201 201' "$uuid7" && grep 'in an anonymous request' "$terminal/service"; }
django_tests_pass() { ends_with 0 '^Ran 4 tests' typed "$django manage.py test --pattern '*tests.py'"; }
django_finds_principal() {
  example django-principal >>"$terminal/shop/shop/settings.py" && restart_service &&
    responses_are '201 201true' "$uuid7"
}
observer_gets_events() {
  sed -n 's/^# *\(pg_idempotency.observers.*\)/import pg_idempotency; \1/p' client/python/pg_idempotency/__init__.py \
    >>"$terminal/shop/shop/settings.py" && typed 'export PYTHONUNBUFFERED=1' &&
    restart_service && responses_are '201true 201true' "$uuid7" && grep 'replayed.*POST /orders' "$terminal/service"
}

open_terminal python
test_that 'python: the README shows hello.py' shows python-hello client/examples/hello.py
first_screen_works python shop
test_that 'python: install() checks an installation' checks_installation shop "python -c \"$(sed '/^app = /,$d' client/examples/hello.py)\""
django=$venv/bin/python3
mkdir "$work/site"
cp -r "$terminal"/shop/.venv/lib/*/site-packages/pg_idempotency "$work/site" || true # the next test says so
typed "export PYTHONPATH=$work/site"
test_that 'FastAPI: a retry gets the first response' fastapi_replays
test_that 'FastAPI: a stranger gets no replay' responses_are '401 401' "$uuid7" /orders wrong
test_that 'Django: a new project takes the settings of the README' new_django_project
test_that 'Django: the key of an anonymous request has no effect, and the log says so' django_ignores_anonymous_key
test_that 'Django: a test of a retry passes, and hooks run as the docstring says' django_tests_pass
test_that 'Django: IDEMPOTENCY_PRINCIPAL protects a view that authenticates' django_finds_principal
test_that 'Django: an observer gets the events' observer_gets_events
test_that 'Django: migrate checks an installation' checks_installation shop_django "$django $(example django-migrate)"
end_service

# Rails.

rails_tests_pass() {
  echo "Rails.application.configure { $(example rails-fixtures) if Rails::VERSION::MAJOR >= 7 }" >>"$terminal/shop/config/environments/test.rb"
  cp tests/docs/rails_{retry,shop}_test.rb "$terminal/shop/test" &&
    ends_with 0 '^4 runs, .* 0 failures, 0 errors' typed '(PARALLEL_WORKERS=1 bin/rails test)'
}
# Warden is not here, so a middleware takes its place.
middleware_replays() {
  sed -i '/^  idempotent /,/^$/d' "$terminal/shop/app/controllers/orders_controller.rb" &&
    {
      echo 'Rails.application.configure do'
      echo "config.middleware.use(Rack::Config) { |env| env['warden'] = Struct.new(:user).new(Order.new(id: 7)) }"
      example rails-middleware
      echo end
    } >"$terminal/shop/config/initializers/keys.rb" && restart_service && responses_are '201 201true' "$uuid7"
}

open_terminal rails
test_that 'ruby: a new application' new_rails_application
first_screen_works ruby shop_development
test_that 'Rails: a test of a retry passes, and keys and hooks do what the gem says' rails_tests_pass
test_that 'Rails: the middleware protects the user of Devise' middleware_replays
test_that 'Rails: install checks an installation' checks_installation shop_development \
  "bin/rails runner 'PgIdempotency.install(ActiveRecord::Base.connection)'"
end_service
