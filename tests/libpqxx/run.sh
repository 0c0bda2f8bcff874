#!/usr/bin/env bash
# Tests the driver for libpqxx with the installed version: the conformance program, the files *_test.py, the examples, and the compiler's messages.
# Prints a line per test. tests/packaging/versions.sh runs it with libpqxx 6.4, 7 and 8.
#
#   run.sh                    with the extension
#   run.sh portable           with the SQL-only installation, more random handlers, and more cut connections
#   run.sh address,undefined  under these sanitizers
#   run.sh thread
#   run.sh failover [RULE...] only the rules about failovers
#   run.sh slow [RULE...]     only the rules about a slow server
. "$(dirname "$0")/../support/lib.sh"
. tests/conformance/side_by_side.sh
. tests/libpqxx/compile.sh
install_python_packages
here=tests/libpqxx mode=${1:-extension} installation=up programs=100 chosen='' flags=(-O0)
export PYTHONPATH=tests/conformance/protocol PYTHONDONTWRITEBYTECODE=1 PYTEST_DISABLE_PLUGIN_AUTOLOAD=1

case $mode in
  extension) chosen='not (cut_at and not success)' ;;
  failover | slow) ;;
  portable) installation=portable programs=2000 chosen='not the_extension' ;;
  address,undefined | thread)
    build=$build/libpqxx-${mode%,*}
    chosen='not memory_cap' # the sanitizers need memory of their own
    flags+=("-fsanitize=$mode" -fno-sanitize-recover=all -g1)
    cmake -S client -B "$build" -DIDEMPOTENCY_SANITIZE="$mode" -DCMAKE_UNITY_BUILD=ON -DCMAKE_BUILD_TYPE=None >/dev/null
    cmake --build "$build" --target idempotency_protocol >/dev/null
    # The HTTP library is not instrumented, so it is not seen that its local constants are made before they are read.
    echo 'called_from_lib:libcpp-httplib.so' >"$work/suppressions"
    export TSAN_OPTIONS=halt_on_error=1:suppressions=$work/suppressions
    ;;
  *) sed -n '5,10s/^#   /usage: /p' "$0" >&2 && trap - EXIT && rmdir "$work" && exit 2 ;;
esac

# The service is linked with one copy of the data layer. The other one shares no variable with it, like a plugin.
compile_object "$here/data_layer.cpp" "$work/data_layer.o" "${flags[@]}" -fPIC -fvisibility=hidden
g++ "${flags[@]}" -shared "$work/data_layer.o" -o "$work/linked.so"
echo '{ global: write_with_*; local: *; };' >"$work/exports"
g++ "${flags[@]}" -shared "$work/data_layer.o" -o "$work/plugin.so" -Wl,--version-script="$work/exports" -L"$build" -lidempotency_protocol
compile_with_libpqxx "$here/service.cpp" "$work/service" "${flags[@]}" -Wl,--no-as-needed,"$work/linked.so"

if [[ $mode == failover || $mode == slow ]]; then
  "start_${mode}_rules" libpqxx "${@:2}" -- "$work/service" ''
  finish_started_rules
  exit 0
fi

start_server -c deadlock_timeout=50ms
sql postgres 'CREATE ROLE service LOGIN' 'CREATE ROLE conformance_visitor ROLE service'
new_database test
migrations/migrate "$installation" dbname=test >/dev/null
sql test "SELECT FROM idempotency_grant('service')"
psql --no-psqlrc --quiet --dbname test --file tests/conformance/protocol/setup.sql --file "$here/setup.sql"

hand_over_to_pytest SERVICE="$work/service" PROGRAMS="$programs"

start_protocol_proxy
proxied="host=127.0.0.1 port=$port user=service dbname=test"
start_http_server "$work/service" "$proxied"
tests/conformance/protocol/check.py "$url" dbname=test --service libpqxx --log "$work/server" || { failed=1 && tail -n 40 "$work/server"; }
test_that 'the service has survived' kill "$server"

SERVICE=$work/service PROGRAMS=$programs python3 -m pytest --verbose -k "$chosen" "$here"/*_test.py || failed=1

[ "$mode" = extension ] || exit 0
sql test "SELECT FROM idempotency_configure('key_format', NULL)"
cp "$here/shop.cpp" "$work/shop.cpp"
tests/support/manual.py example libpqxx-shop >"$work/shop.diff"
test_that 'the diff of the page applies' "$here/apply.py" "$work/shop.diff" "$work/shop.cpp"
compile_with_libpqxx "$work/shop.cpp" "$work/shop"
start_http_server "$work/shop" 'user=service dbname=test'
order() { curl --silent --show-error --header 'User: 7' --json '"tea"' "$@" "$url/orders"; }
two_orders_get() { diff <(echo "$1") <(echo "$(order "${@:2}") $(order "${@:2}")") || ! cat "$work/server"; } # BODIES CURL-OPTION...
key=order-1
test_that 'the shop replays an order' two_orders_get '{"id": 1} {"id": 1}' --header "Idempotency-Key: $key"
test_that 'the shop takes orders without a key' two_orders_get '{"id": 2} {"id": 3}'
test_that 'the shop has logged no warning' test "$(wc -l <"$work/server")" = 1

compile_with_libpqxx client/examples/other_server.cpp "$work/other_server" -Wl,--no-as-needed -lPocoNet -lPocoFoundation
start_http_server "$work/other_server" 'user=service dbname=test'
order() { curl --silent --show-error --write-out ' %{http_code}%header{Idempotent-Replay}' --data "$item" "$@" "$url/orders?gift=1"; }
item=tea keyed=(--header "Idempotency-Key: $key")
test_that 'another server replays an order' two_orders_get 'Order 4 201 Order 4 201true' "${keyed[@]}" --header 'User: 8'
test_that 'another server replays for a guest' two_orders_get 'Order 5 201 Order 5 201true' "${keyed[@]}" --header 'Session: 8'
test_that 'another server takes orders without a key' two_orders_get 'Order 6 201 Order 7 201' --header 'User: 8'
item=''
test_that 'another server handles an exception' two_orders_get 'Name an item. 422 Name an item. 422' "${keyed[@]}" --header 'User: 9'

fails_only_with() { # NUMBER MESSAGE SOURCE [FLAG...]
  ! LC_ALL=C compile_object "$3" /dev/null -fsyntax-only "${@:4}" 2>"$work/errors" || return 1
  cat "$work/errors"
  # GCC 16 explains an error in further lines, which have no line number before that word.
  [ "$(grep -c '[0-9]: error: ' "$work/errors")" = "$1" ] && [ "$(grep -c "[0-9]: error: .*$2" "$work/errors")" = "$1" ]
}
test_that 'a wrong pool function gives one message' fails_only_with 7 'needs a function that lends a connection' "$here/wrong_pools.cpp"
mkdir -p "$work/other/pqxx"
echo '#include <idempotency/adapters/libpqxx.hpp>' >"$work/other/program.cpp"
for version in 6.3 9.0; do
  printf '#define PQXX_VERSION_MAJOR %s\n#define PQXX_VERSION_MINOR %s\n' "${version%.*}" "${version#*.}" >"$work/other/pqxx/pqxx"
  test_that "libpqxx $version gives one message" fails_only_with 1 'needs libpqxx 6.4, 7 or 8' "$work/other/program.cpp" -I"$work/other"
done
