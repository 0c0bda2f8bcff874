#!/usr/bin/env bash
# Runs the programs of the released versions, as they were then, on this extension, library, packages and tools. Prints a line per program.
# Called by tests/run.sh.
. "$(dirname "$0")/../support/lib.sh"

released=$PWD/tests/released/1.0
start_server -c fsync=on # the doctor says so if it is off

# Copying a database is faster than running the migrations again.
for installation in extension portable; do
  new_database "template_$installation"
  migrations/migrate "$installation" "dbname=template_$installation" >/dev/null
done
new_installation() { sql postgres "CREATE DATABASE $1 TEMPLATE template_$2"; } # DATABASE extension|portable

# Both installations have these functions, columns and rights, and do the same as then.
catalog() { # FOLDER DATABASE
  sql "$2" "$(cat "$released/catalog.sql")" >"$work/catalog"
  ! grep -vxFf "$work/catalog" "$1/catalog.out"
}
# What a released test has to print today. Since 1.7, nobody waits for an attempt that is older than the wait limit,
# and the claim of own commits also has the two members with which a lost row is written again.
expected_today() { # FOLDER TEST
  local changes='' fingerprint
  if [ "${1##*/}/$2" = 1.4/own_commits ]; then
    fingerprint=$(printf x | sha256sum | cut -d ' ' -f 1)
    changes="137s/^wait 409/send 409/
      10s/\"attempt\":/\"action\": \"orders.create\", &/
      10s/\"principal_id\":/\"fingerprint\": \"$fingerprint\", &/"
  fi
  sed "$changes" "$1/tests/regress/expected/$2.out"
}
regress() {                    # FOLDER DATABASE TEST
  local style=postgres_verbose # as pg_regress sets it
  [ "$1" != "$released" ] || style=postgres
  PG_ABS_SRCDIR=$1/tests/regress PGDATABASE=$2 PGTZ=PST8PDT PGDATESTYLE='Postgres, MDY' PGOPTIONS="-c intervalstyle=$style" \
    psql --no-psqlrc --echo-all --quiet <"$1/tests/regress/sql/$3.sql" >"$work/$3.out" 2>&1
  # Since 1.2, a key in quotes can have spaces, as RFC 9651 says.
  same_facts <(expected_today "$1" "$3" | grep -vF '"a \" b"|') <(grep -vF '"a \" b"|' "$work/$3.out")
}
for folder in "$PWD"/tests/released/[0-9]*; do
  for installation in extension portable; do
    # The tests after this loop use the databases of 1.0.
    database=$installation
    [ "$folder" = "$released" ] || database=${installation}_${folder##*.}
    new_installation "$database" "$installation"
    [ ! -e "$folder/catalog.out" ] || test_that "${folder##*/}: catalog, $installation" catalog "$folder" "$database"
    [ -d "$folder/tests/regress" ] || continue # this version added no behaviour in SQL
    psql --no-psqlrc --quiet --dbname "$database" --file "$folder/tests/regress/helpers.sql"
    for file in "$folder"/tests/regress/sql/*.sql; do
      name=$(basename "$file" .sql)
      [ "$name/$installation" != rest_of_message/portable ] || continue # only the extension can see a message
      test_that "${folder##*/}: $name, $installation" regress "$folder" "$database" "$name"
    done
  done
done
print_the_catalog() { bash -ec "$(tests/support/manual.py block tests/released/README.md sh 1)"; }
test_that 'the README prints the catalog' ends_with 0 '^FUNCTION idempotency_begin(' print_the_catalog
test_that 'IK005: the table is missing' refuses IK005 extension 'BEGIN; ALTER TABLE idempotency_keys RENAME TO others; SELECT start(1)'
schedules() {
  is '*/10 * * * *' postgres 'CREATE EXTENSION pg_cron' "SET idempotency.cleanup_interval = '10min'" 'DO $$ BEGIN PERFORM idempotency_schedule_cleanup(); END $$' \
    'SELECT schedule FROM cron.job'
}
migrations/migrate up dbname=postgres >/dev/null
test_that 'idempotency.cleanup_interval' schedules

# The commands that people type.
mkdir "$work/shell"
cp -r migrations sql "$released/client/examples/openapi.yaml" "$work/shell"
sql postgres 'CREATE DATABASE migrated'
run_commands() { # FILE
  local line command pattern
  while IFS= read -r line; do
    command=${line#* | * | }
    pattern=${line#* | } pattern=${pattern%% | *}
    test_that "$command" ends_with "${line%% | *}" "$pattern" env PATH="$build:$work/shell/migrations:$PATH" bash -euo pipefail -c "cd '$work/shell' && $command"
  done < <(grep '^[0-9] | ' "$1")
}
run_commands "$released/commands"
targets='all arch bench build check check-% check-all clean codegen codegen-check deb demo deps docs format help install installcheck lint migrations-lint migrations-lock schema test'
unknown_targets() {
  local target
  make --dry-run --print-data-base help >"$work/rules"
  for target in $targets; do grep -q "^$target:" "$work/rules" || echo "$target"; done
}
test_nothing 'make has the same targets' "$(unknown_targets)"

# C++, Node and Python.
install_library
declarations() {
  # shellcheck disable=SC2046
  g++ -std=c++20 -O0 "$released/declarations.cpp" -o "$work/declarations" \
    $(pkg-config --cflags --libs idempotency libpq cpp-httplib prometheus-cpp-core) -pthread && PGDATABASE=extension "$work/declarations"
}
test_that 'every declaration of the C++ library' declarations
steps_and_tenants() {
  # shellcheck disable=SC2046
  g++ -std=c++20 -O0 "$released/../1.2/steps_and_tenants.cpp" -o "$work/steps" $(pkg-config --cflags --libs idempotency) -pthread &&
    PGDATABASE=extension_2 "$work/steps"
}
test_that '1.2: steps, redirects, hooks and options of the C++ library' steps_and_tenants
test_that 'every option of the Python package' env PGDATABASE=extension PYTHONPATH=client/python PYTHONDONTWRITEBYTECODE=1 /usr/bin/python3 "$released/options.py"
mkdir "$work/node"
cp "$released/options.mjs" "$work/node"
npm install --silent --no-audit --no-fund --install-links --prefix "$work/node" express fastify knex@3 pg ./client/node
PGDATABASE=extension node --test --test-reporter=tap "$work/node/options.mjs" || failed=1

# Version 1.3 added the protocol, drivers for C++, and installers and rules for the packages.
added=$PWD/tests/released/1.3
block() { tests/support/manual.py block "$added/docs/$1" "$2" "$3"; } # PAGE LANGUAGE NUMBER
follows_the_protocol() {                                              # DATABASE
  block protocol.md sql 1 | psql --no-psqlrc --quiet --dbname "$1" 2>&1 | sed 's/[[:space:]]*$//' | diff <(block protocol.md text 1) - &&
    is public "$1" "$(block protocol.md sql 2)" && sql "$1" "$(block protocol.md sql 3)"
}
for installation in extension portable; do
  test_that "1.3: the SQL of protocol.md, $installation" follows_the_protocol "${installation}_3"
done

compile_with_a_driver() { # SOURCE PROGRAM PACKAGE...
  # shellcheck disable=SC2046
  g++ -std=c++20 -O0 -I"$added/tests/libpqxx" "$1" -o "$2" $(pkg-config --cflags --libs "${@:3}" idempotency-protocol libpqxx libpq)
}
drivers() { compile_with_a_driver "$added/drivers.cpp" "$work/drivers" idempotency && PGDATABASE=drivers "$work/drivers"; }
new_installation drivers extension
test_that '1.3: rules, inner transactions and drivers of the C++ library' drivers

sql drivers 'CREATE TABLE orders (id serial, item text)'
cp "$added/tests/libpqxx/shop.cpp" "$work"
tests/libpqxx/apply.py <(block stage.md diff 1) "$work/shop.cpp"
test_that '1.3: the diff for libpqxx compiles' compile_with_a_driver "$work/shop.cpp" "$work/shop" cpp-httplib
order() { curl --silent --show-error --header 'User: 7' --json '"tea"' "$@" "$url/orders"; }
key=(--header 'Idempotency-Key: 01890a5d-ac96-7b7c-8f89-37c3d0a6c001')
if [ -e "$work/shop" ]; then
  start_http_server "$work/shop" dbname=drivers
  test_that '1.3: its shop replays an order' diff <(echo '{"id": 1} {"id": 1} {"id": 2}') <(echo "$(order "${key[@]}") $(order "${key[@]}") $(order)")
  APPLICATION=$url run_commands "$added/commands"
  APPLICATION=$url run_commands "$added/../1.4/commands"
  stop_service "$server"
fi

for database in shop shop_django shop_js shop_rb; do new_database "$database"; done
test_that '1.3: the README and the new options of the Python package' env PYTHONPATH=client/python PYTHONDONTWRITEBYTECODE=1 /usr/bin/python3 "$added/options.py"
mkdir "$work/rails"
test_that '1.3: the README and the new options of the gem' env --chdir "$work/rails" PGDATABASE=shop_rb RUBYLIB="$PWD/client/ruby/lib" ruby "$added/options.rb"
cp "$added/options.mjs" "$work/node"
README=$added/client/node/README.md PGDATABASE=shop_js node --test --test-reporter=tap "$work/node/options.mjs" || failed=1

# Version 1.4 added own commits. tests/operations/upgrade/run.sh runs its services.
added=$PWD/tests/released/1.4
new_installation own_commits extension
new_database own_commits_django
own_commits() { compile_with_a_driver "$added/drivers.cpp" "$work/own_commits" idempotency && PGDATABASE=own_commits "$work/own_commits"; }
test_that '1.4: guests, the header and own commits in C++' own_commits
# The preprocessor is enough to show that a path leads somewhere. The macros are the version of Drogon, whose own headers may be missing.
missing_includes() {
  # shellcheck disable=SC2046
  git ls-tree -r --name-only 24e096da client/adapters client/include | sed -E 's,^client/(include/idempotency/)?(.*),#include <idempotency/\2>,' |
    g++ -std=c++20 -x c++ -M -MG -DMAJOR=1 -DMINOR=9 -DPATCH=13 $(pkg-config --cflags idempotency libpq) - | tr ' ' '\n' | sed -n '/^idempotency\//p'
}
test_that '1.4: each path of a header' finds_nothing missing_includes
test_that '1.4: the new settings for Django' \
  env PGDATABASE=own_commits_django PYTHONPATH=client/python PYTHONDONTWRITEBYTECODE=1 /usr/bin/python3 "$added/options.py"

# Version 1.5 added the option key_format, and a limit for idle transactions.
added=$PWD/tests/released/1.5
new_installation key_format extension
new_database key_format_django
key_format() { compile_with_a_driver "$added/drivers.cpp" "$work/key_format" idempotency && PGDATABASE=key_format "$work/key_format"; }
test_that '1.5: key_format in C++' key_format
test_that '1.5: key_format in Django' \
  env PGDATABASE=key_format_django PYTHONPATH=client/python PYTHONDONTWRITEBYTECODE=1 /usr/bin/python3 "$added/options.py"
run_commands "$added/commands"

# Version 1.6 added AtMostOnce, the setting bookkeeping_tables, and two targets for a release.
added=$PWD/tests/released/1.6
new_installation at_most_once extension
at_most_once() {
  compile_with_a_driver "$added/at_most_once.cpp" "$work/at_most_once" idempotency cpp-httplib && PGDATABASE=at_most_once "$work/at_most_once"
}
test_that '1.6: AtMostOnce in C++' at_most_once
run_commands "$added/commands"
targets='begin-version freeze-version'
test_nothing '1.6: make has its targets' "$(unknown_targets)"

# Version 1.7 added reports for operators, ResponseOfException, and the member detail of events.
# The suites released_middleware.go and released_middleware.java run its programs in Go and Java.
added=$PWD/tests/released/1.7
for database in exceptions events reports; do new_installation "$database" extension; done
exceptions() {
  compile_with_a_driver "$added/at_most_once.cpp" "$work/exceptions" idempotency &&
    PGDATABASE=exceptions "$work/exceptions"
}
test_that '1.7: ResponseOfException and unknown outcomes in C++' exceptions
cp "$added/options.mjs" "$work/node"
test_that '1.7: the events of the Node package' env PGDATABASE=events node "$work/node/options.mjs"
test_that '1.7: the events of the Python package' env PGDATABASE=events PYTHONPATH=client/python \
  PYTHONDONTWRITEBYTECODE=1 /usr/bin/python3 "$added/options.py"
test_that '1.7: the events of the gem' env --chdir "$work/rails" PGDATABASE=events \
  RUBYLIB="$PWD/client/ruby/lib" ruby "$added/options.rb"
psql --no-psqlrc --quiet --dbname reports --file "$added/tests/regress/helpers.sql"
run_commands "$added/commands"
targets='record-release'
test_nothing '1.7: make has its target' "$(unknown_targets)"

# Version 1.8 added messages, timeouts for our own statements, and claimEarly.
added=$PWD/tests/released/1.8
for database in messages options; do new_installation "$database" extension; done
messages() {
  compile_with_a_driver "$added/drivers.cpp" "$work/messages" idempotency &&
    PGDATABASE=messages "$work/messages"
}
test_that '1.8: messages, timeouts and lost keys in C++' messages
cp "$added/options.mjs" "$work/node"
test_that '1.8: claimEarly in Express' env PGDATABASE=options node "$work/node/options.mjs"
test_that '1.8: database_timeout in Python' env PGDATABASE=options PYTHONPATH=client/python \
  PYTHONDONTWRITEBYTECODE=1 /usr/bin/python3 "$added/options.py"
test_that '1.8: database_timeout in the gem' env --chdir "$work/rails" PGDATABASE=options \
  RUBYLIB="$PWD/client/ruby/lib" ruby "$added/options.rb"
cp "$added/payments.yaml" "$work/shell"
run_commands "$added/commands"

# Version 1.10 added max_body_values, and bytes and ranges for the results in C++.
added=$PWD/tests/released/1.10
new_installation bodies extension
rows() {
  compile_with_a_driver "$added/rows.cpp" "$work/rows" idempotency &&
    PGDATABASE=bodies "$work/rows"
}
test_that '1.10: bytes and ranges in C++' rows
cp "$added/options.mjs" "$work/node"
test_that '1.10: maxBodyValues in Express' env PGDATABASE=bodies node "$work/node/options.mjs"
test_that '1.10: max_body_values in Python' env PGDATABASE=bodies PYTHONPATH=client/python \
  PYTHONDONTWRITEBYTECODE=1 /usr/bin/python3 "$added/options.py"
test_that '1.10: max_body_values in the gem' env --chdir "$work/rails" PGDATABASE=bodies \
  RUBYLIB="$PWD/client/ruby/lib" ruby "$added/options.rb"

# Version 1.11 added the command setup, the clock of a Stage, and a template tag for Django.
added=$PWD/tests/released/1.11
new_installation clock extension
clock() {
  compile_with_a_driver "$added/stage.cpp" "$work/clock" idempotency &&
    PGDATABASE=clock "$work/clock"
}
test_that '1.11: the clock and keep_lock_timeout in C++' clock
test_that '1.11: the template tag for Django' env PYTHONPATH=client/python \
  PYTHONDONTWRITEBYTECODE=1 /usr/bin/python3 "$added/options.py"
# setup refuses a server on which the services could read the responses in other databases.
tests/support/cluster.sh stop "$cluster"
start_server -c fsync=on
sql postgres 'CREATE DATABASE production' 'CREATE ROLE web LOGIN' 'CREATE ROLE jobs LOGIN'
ln -s migrate "$work/shell/migrations/pg_idempotency"
run_commands "$added/commands"
