#!/usr/bin/env bash
# Builds the services on Drogon, and runs their tests on a server whose messages are German. Prints a line per test.
# It needs the packages that run.sh installs, and the locale de_DE.UTF-8.
#
#   inside.sh service|service_address|service_thread ARGUMENT...   a target of CMakeLists.txt, and the arguments of suite.py
#   inside.sh service slow                                         the rules about a slow server
. "$(dirname "$0")/../support/lib.sh"
. tests/conformance/side_by_side.sh
[ $# -ge 2 ] || { sed -n '5,6s/^#   /usage: /p' "$0" >&2 && trap - EXIT && rmdir "$work" && exit 2; }
program=$1 folder=$build/drogon
export PYTHONPATH=tests/conformance/protocol:tests/support PYTHONDONTWRITEBYTECODE=1

targets=("$program")
[[ " $* " != *' page '* ]] || targets+=(shop)
{
  cmake -S tests/drogon -B "$folder" -DCMAKE_BUILD_TYPE=None &&
    cmake --build "$folder" --parallel "${JOBS:-2}" --target "${targets[@]}"
} >"$work/built" 2>&1 || { cat "$work/built" && exit 1; }

if [ "$2" = slow ]; then
  start_slow_rules drogon "${@:3}" -- "$folder/$program" dbname=test 4 30000 # the pool's size, and the default deadline
  finish_started_rules
  exit
fi

# A header of that version in front of the real ones.
has_one_error_with_drogon_1_8() {
  mkdir -p "$work/old/drogon"
  printf '#define MAJOR 1\n#define MINOR 8\n#define PATCH 7\n' >"$work/old/drogon/version.h"
  ends_with 1 'needs Drogon 1.9.0 or later' c++ -std=c++23 -fsyntax-only -I"$work/old" -xc++ - <<<'#include "client/include/idempotency/adapters/drogon.hpp"' &&
    [ "$(grep -c 'error:' "$work/said")" = 1 ]
}
test_that "$program: an older Drogon gets one message from the compiler" has_one_error_with_drogon_1_8

start_server -c deadlock_timeout=50ms -c lc_messages=de_DE.UTF-8
# The server is a copy, and looks for its translations next to itself.
ln -s /usr/share/locale "$cluster/root/usr/share/locale"
tests/support/cluster.sh restart "$cluster"
test_that "$program: the messages of the server are German" refuses 'Division durch Null' postgres 'SELECT 1 / 0'
sql postgres 'CREATE ROLE conformance_visitor'
new_database shop
migrations/migrate up dbname=shop >/dev/null
psql --no-psqlrc --quiet --dbname shop --file tests/conformance/protocol/setup.sql
start_protocol_proxy

tests/drogon/suite.py --service "$folder/$program" --shop "$folder/shop" --proxied "host=127.0.0.1 port=$port dbname=shop" "${@:2}" |
  sed --unbuffered -E "s/^(not )?ok /&$program: /" || failed=1
