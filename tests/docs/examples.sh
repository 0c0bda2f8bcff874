#!/usr/bin/env bash
# Pastes pages of the manual into a new stock server each, as reader.sh describes, and runs their programs. Prints a line per example.
# Other suites run the programs of external.md, packages.md and the packages' READMEs.
#
#   examples.sh PAGE...
#   examples.sh --except PAGE...
. "$(dirname "$0")/../support/lib.sh"
. tests/docs/reader.sh
install_python_packages

[ $# -gt 0 ] || { sed -n 's/^#   /usage: /p' tests/docs/examples.sh >&2 && exit 2; }
start_stock_server
install_library
export CMAKE_PREFIX_PATH=${PKG_CONFIG_PATH%/lib*} # in place of /usr/local
export PATH=$build:$PATH PYTHONDONTWRITEBYTECODE=1 npm_config_audit=false npm_config_prefer_offline=true
pages=("$@")
if [ "$1" = --except ]; then
  others=("${@:2}" docs/{CHANGELOG,external,packages}.md)
  mapfile -t pages < <(find README.md docs -name '*.md' | grep -vxFf <(printf '%s\n' "${others[@]}") | sort)
fi
parts=$work/parts
for page in "${pages[@]}"; do tests/support/manual.py split "$page" "$parts/$page"; done

# What setup would ask for. Its own tests type the commands that it prints.
load_pg_cron() { sudo pg_conftool set shared_preload_libraries pg_cron && sudo service postgresql restart; }
read_page() { # PAGE extension|sql-only
  local first_role=shop_app
  [[ $1 != docs/@(operating|scaling).md ]] || first_role='the installing role'
  start_afresh
  [ "$1" = docs/install.md ] || create_database
  case "$1 $2" in
    docs/install.md* | README.md*) load_pg_cron ;;
    docs/upgrading.md*) load_pg_cron && earlier_commands setup-extension setup-cron ;;
    *extension) earlier_commands setup-extension ;;
    *sql-only)
      installer=shop_owner
      earlier_commands setup-sql-only
      ;;
  esac
  paste_page "$1 ($2)" "$parts/$1"/* || failed=1
}
is_also_for_sql_only() { # PAGE
  [[ ! $1 =~ ^README|/(install|cpp|upgrading)\.md$ ]] &&
    ! grep -rqE '^ALTER EXTENSION|migrations/partitioned$' "$parts/$1"
}
# The reader only asks make what it would do, so its commands need no database.
needs_database() { # PAGE
  grep -rqvE --include='*.'{sql,sh,console} '^(sudo )?make ' "$parts/$1" ||
    grep -rqE --include='*.sentence' '^(SELECT|CALL|ALTER|CREATE|GRANT|VACUUM|REINDEX|migrations/migrate) ' "$parts/$1"
}

own_transaction() {
  sql shop "$(example setup-service-path)" "$(tests/support/excerpt.py client/examples/own_transaction.cpp INSERT)"
  local -x PGHOST=localhost PGUSER=shop_app
  # shellcheck disable=SC2046
  g++ -std=c++23 client/examples/own_transaction.cpp -o "$work/own" $(pkg-config --cflags --libs idempotency libpq) &&
    "$work/own" >"$work/first" && "$work/own" >"$work/second" &&
    diff <(cat "$work/first" <(echo 'Idempotent-Replay: true') | sort) <(sort "$work/second")
}
# The code of the tutorial is in those indented paragraphs of the header that have a semicolon.
at_most_once_tutorial() {
  sed -n '/^#pragma/q; s|^//     ||p; s|^//$||p' client/include/idempotency/at_most_once.hpp |
    awk -v RS= '/;/' >"$work/tutorial.inc"
  # shellcheck disable=SC2046
  g++ -std=c++23 -Wall -Wextra -I"$work" tests/docs/tutorial.cpp -o "$work/tutorial" -lsoci_core -lsoci_postgresql \
    $(pkg-config --cflags --libs idempotency libpq) || return 1
  local body='{"sku": "A:1 '\''ä'\''"}'
  PGOPTIONS='-c idempotency.key_format=text' "$work/tutorial" | diff <(printf '%s\n' order charge order "$body" "$body") -
}
hello_py() {
  # Flask spells its JSON in another way than PostgreSQL does.
  example start-requests | sed 's/^{"sku": "A-1", "quantity": 2}$/{"quantity":2,"sku":"A-1"}/' |
    sed "s|PGHOST=.* build/shop|PYTHONPATH=client/python python3 $checkout/client/examples/hello.py|" >"$work/requests"
  dropdb --force shop && createdb shop && sql shop 'CREATE TABLE orders (sku text, quantity integer)' &&
    paste_console "$work/requests" &&
    stop_service "$service" && is 1 shop 'SELECT count(*) FROM orders'
}
existing_cpp() (
  tests/support/excerpt.py client/examples/existing.cpp '$ flags' >"$work/requests" &&
    cd "$checkout" && unset IDEMPOTENCY_SECRET && paste_console "$work/requests" &&
    is 'C-3|1' shop 'SELECT sku, count(*) FROM orders GROUP BY 1'
)
is_in_existing_cpp() { # LABEL
  [[ $(<client/examples/existing.cpp) == *"$(example "$1" | sed 's/^/    /')"* ]]
}
# The state in which a page leaves its database.
check_results() { # PAGE
  if [ "$1" = docs/cpp.md ]; then
    test_that "$1: its requests made one order" is 1 shop 'SELECT count(*) FROM orders'
    test_that 'own_transaction.cpp: a retry gets the first response' own_transaction
    test_that 'own_transaction.cpp made one order' is 1 shop "SELECT count(*) FROM orders WHERE sku = 'B-2'"
    test_that 'hello.py answers the same requests' hello_py
  elif [ "$1" = docs/existing.md ] && [ "$installation" = extension ]; then
    test_that 'the page shows a part of existing.cpp' is_in_existing_cpp at-most-once
    test_that 'existing.cpp: the commands in its comment make one order' existing_cpp
    test_that 'the tutorial of at_most_once.hpp runs' at_most_once_tutorial
  fi
}
for page in "${pages[@]}"; do
  if ! needs_database "$page"; then
    paste_page "$page" "$parts/$page"/* || failed=1
    continue
  fi
  for installation in extension sql-only; do
    [ "$installation" = extension ] || is_also_for_sql_only "$page" || continue
    read_page "$page" "$installation"
    check_results "$page"
  done
done

compiles() { # CPP-FILE...: each in a scope of its own
  local file
  {
    echo '#include <idempotency/adapters/at_most_once_httplib.hpp>'
    echo '#include <idempotency/adapters/httplib.hpp>'
    echo 'void post_order(const httplib::Request&, httplib::Response&);'
    echo 'void example(httplib::Server& server, const idempotency::Authenticate& authenticate, const idempotency::HttplibAdapter& adapter) {'
    for file in "$@"; do printf '{\n#line 1 "%s"\n%s\n}\n' "${file#"$parts/"}" "$(cat "$file")"; done
    echo '}'
  } >"$work/example.cpp"
  # shellcheck disable=SC2046
  g++ -std=c++23 -Wall -Wextra -fsyntax-only $(pkg-config --cflags idempotency cpp-httplib) "$work/example.cpp"
}
# The headers take the time, so all blocks are compiled together. The reader has built the whole programs.
mapfile -t fragments < <(find "$parts" -name '*.cpp' -exec grep -LE '^(int main|TEST\()' {} + | sort)
[ "${#fragments[@]}" = 0 ] || test_that "the blocks of C++ compile" compiles "${fragments[@]}"
while IFS= read -r block; do
  test_that "${block#"$parts/"} runs" python3 "$block"
done < <(find "$parts" -name '*.python')
