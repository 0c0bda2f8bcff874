#!/usr/bin/env bash
# Runs the examples of a released manual: commands, SQL with its output, C++, Python and Ruby. Its pages were written for one database,
# which they share. Prints a line per example.
#
#   released_examples.sh FOLDER   a folder of tests/released
. "$(dirname "$0")/../support/lib.sh"
folder=$1

start_server -c fsync=on # the doctor says so if it is off
export PATH=$build:$PATH

install_library
# The examples, with a free port.
port=$(free_port)
cp -r "$folder/client/examples" "$work/examples"
sed -i "s/8080/$port/; s/shop'/shop_py'/" "$work/examples"/hello.{cpp,mjs,py}

# The blocks, in a numbered folder for each page.
mapfile -t pages < <(find "$folder"/README.md "$folder"/docs/*.md "$folder"/client/*/README.md ! -name recipes.md)
blocks=$work/blocks
for number in "${!pages[@]}"; do tests/support/manual.py split "${pages[number]}" "$blocks/$number"; done

run_command() { # LINE
  case $1 in
    'make '*) make --dry-run "$(awk '{ print $2 }' <<<"$1")" ;;
    'sudo make install') make --dry-run install ;;
    'sudo pg_createcluster '* | 'sudo -u postgres '*) ;; # they need a fresh machine
    'pip install '*client/python)
      cp -rL client/python "$work/package" # pip builds in the folder
      /usr/bin/python3 -m pip install --no-index --no-build-isolation --no-deps --target "$work/site" "$work/package"
      ;;
    'npm install '*) (cd "$work/examples" && bash -euo pipefail -c "${1//\~\/pg_idempotency/$OLDPWD}") ;;
    'g++ '*) (cd "$work" && bash -euo pipefail -c "${1//client\/examples/examples}") ;;
    *) bash -euo pipefail -c "${1//client\/examples/$folder/client/examples}" ;;
  esac
}
sql_prints() { # SQL-FILE TEXT-FILE
  psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname shop --file "$1" 2>&1 | sed 's/[[:space:]]*$//' >"$work/printed"
  diff "$2" "$work/printed"
}
sql_returns() { # SQL-FILE: each result is in a comment
  psql --no-psqlrc --quiet --tuples-only --no-align --set ON_ERROR_STOP=1 --dbname shop --file "$1" 2>&1 | diff <(sed -n 's/.*-- returns //p' "$1") -
}
compiles() { # CPP-FILE...: each in a scope of its own
  local file
  {
    echo '#include <idempotency/adapters/httplib.hpp>'
    echo 'void example(httplib::Server& server, const idempotency::Authenticate& authenticate, const idempotency::HttplibAdapter& adapter) {'
    for file in "$@"; do echo '{' && cat "$file" && echo '}'; done
    echo '}'
  } >"$work/example.cpp"
  # shellcheck disable=SC2046
  g++ -std=c++20 -Wall -Wextra -fsyntax-only $(pkg-config --cflags idempotency cpp-httplib) "$work/example.cpp"
}

for block in $(find "$blocks" -name '*.sh' | sort -V); do
  while IFS= read -r line; do
    line=${line%%#*}
    line=${line%"${line##*[![:space:]]}"}
    [ -z "$line" ] || test_that "command: $line" run_command "$line"
  done <"$block"
done
# SQL without output next to it is for operators. It runs in a database with pg_cron and both kinds of tables.
sql_runs() { # SQL-FILE
  psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname postgres --file "$1"
}
prepare_operators_database() {
  psql --no-psqlrc --quiet --dbname postgres --command 'CREATE EXTENSION IF NOT EXISTS pg_cron' && migrations/migrate up dbname=postgres &&
    migrations/migrate up dbname=postgres migrations/partitioned && sql postgres 'CREATE TABLE orders (sku text)'
}
test_that 'SQL: the database for operators' prepare_operators_database
for block in $(find "$blocks" -name '*.sql' | sort -V); do
  if [ -e "$block.out" ]; then
    test_that "SQL: $(head -n 1 "$block")" sql_prints "$block" "$block.out"
  elif grep -q -e '-- returns ' "$block"; then
    test_that "SQL: $(head -n 1 "$block")" sql_returns "$block"
  else
    test_that "SQL: $(head -n 1 "$block")" sql_runs "$block"
  fi
done

# The console block of a page, with a program that listens at $port.
hello() { # CONSOLE-FILE COMMAND...
  "${@:2}" &
  await_port "$port" $! || return 1
  sed -n "s/8080/$port/; /hello/d; s/^\\$ //p" "$1" >"$work/console.sh"
  bash -euo pipefail "$work/console.sh" >"$work/console" || return 1
  stop_service $! # the next program takes its port
  # Headers and reasons can have another case, and JSON other spaces.
  diff --ignore-case --ignore-all-space <(grep -v '^\$' "$1") <(tr -d '\r' <"$work/console" | grep -iE '^(HTTP/|Idempotent-Replay|\{)')
}
for database in shop_py shop_js shop_rb; do
  new_database "$database" migrations
  sql "$database" 'CREATE TABLE orders (sku text NOT NULL, quantity integer NOT NULL)'
done
sed -i 's/shop_py/shop_js/' "$work/examples/hello.mjs"
export PYTHONPATH=$work/site PYTHONDONTWRITEBYTECODE=1
sed 's/shop/shop_py/' "$(grep -l 'FastAPI()' "$blocks"/*/*.python)" >"$work/readme.py"
console=$(grep -lF ./hello "$blocks"/*/*.console)
test_that 'hello.cpp: a retry gets the first response' hello "$console" "$work/hello"
test_that 'hello.py: a retry gets the first response' hello "$console" /usr/bin/python3 "$work/examples/hello.py"
test_that 'FastAPI: a retry gets the first response' hello "$console" /usr/bin/python3 -m uvicorn --app-dir "$work" --port "$port" readme:app
test_that 'hello.mjs: a retry gets the first response' hello "$(grep -lF hello.mjs "$blocks"/*/*.console)" node "$work/examples/hello.mjs"
if [ -e "$folder/client/ruby" ]; then # version 1.0 has no page for Ruby
  cp "$(grep -l '^run ' "$blocks"/*/*.ruby)" "$work/config.ru"
  test_that 'Rails: a retry gets the first response' hello "$console" \
    env RUBYLIB=client/ruby/lib DATABASE_URL=postgresql:///shop_rb puma --bind "tcp://127.0.0.1:$port" "$work/config.ru"
  test_that 'the one in Ruby made an order' is 1 shop_rb 'SELECT count(*) FROM orders'
fi
test_that 'the services in Python made one order each' is 2 shop_py 'SELECT count(*) FROM orders'
test_that 'and so did the one in Node' is 1 shop_js 'SELECT count(*) FROM orders'
own_transaction() {
  # shellcheck disable=SC2046
  g++ -std=c++20 "$folder/client/examples/own_transaction.cpp" -o "$work/own" $(pkg-config --cflags --libs idempotency libpq) &&
    "$work/own" >"$work/first" && "$work/own" >"$work/second" && cat "$work/first" "$work/second" &&
    diff <(cat "$work/first" <(echo 'Idempotent-Replay: true') | sort) <(sort "$work/second")
}
test_that 'own_transaction.cpp: a retry gets the first response' own_transaction
test_that 'the examples made one order each' is $'A-1|1\nB-2|1\nC-3|1' dbname=shop 'SELECT sku, count(*) FROM orders GROUP BY sku ORDER BY sku'

reads_the_vectors() { # PYTHON-FILE
  cat "$1" - >"$work/example.py" <<'PYTHON'

import sys
sys.dont_write_bytecode = True
sys.path.insert(0, "tests/vectors")
import strict_json

def canonical_or_none(body):
    try:
        return strict_json.canonical(body)
    except strict_json.Refused:
        return None

check("tests/vectors/fingerprint.json", canonical_or_none)
PYTHON
  python3 "$work/example.py"
}
for block in $(grep -LE 'def check|FastAPI|Flask' "$blocks"/*/*.python | sort -V); do
  test_that "Python: $(head -n 1 "$block")" /usr/bin/python3 "$block"
done
for block in $(grep -l 'def check' "$blocks"/*/*.python | sort -V); do
  test_that "Python: $(head -n 1 "$block")" reads_the_vectors "$block"
done
# The headers take the time, so the blocks are compiled one by one only to name the one that fails.
mapfile -t fragments < <(grep -L 'int main' "$blocks"/*/*.cpp | sort -V)
check=compiles
if compiles "${fragments[@]}" >"$work/log" 2>&1; then check=true; fi
for block in "${fragments[@]}"; do
  test_that "C++: $(head -n 1 "$block")" "$check" "$block"
done

new_database story migrations
story() {
  export PGDATABASE=story
  psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --file "$folder/tests/orders/schema.sql" \
    --command "INSERT INTO principals VALUES ('01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa'), ('01890a5d-ac96-7b7c-8f89-37c3d0a6c0bb')"
  psql --no-psqlrc --quiet <"$folder/client/examples/story.sql" >"$work/story" 2>&1
  same_facts "$folder/client/examples/story.out" "$work/story"
}
test_that 'psql: the story' story
