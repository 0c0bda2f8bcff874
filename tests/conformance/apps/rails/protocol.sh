#!/usr/bin/env bash
# Runs the conformance program of the protocol against the gem. Prints a line per test.
# Called by tests/run.sh.
#
#   protocol.sh [extension|portable] [TEST...]
. "$(dirname "$0")/../../../support/lib.sh"
protocol=tests/conformance/protocol
installation=${1:-extension}
export PYTHONDONTWRITEBYTECODE=1

start_protocol_server test "$installation"

export RUBYLIB=client/ruby/lib
export DATABASE_URL="postgresql://service@127.0.0.1:$port/test?pool=4&checkout_timeout=60"
start_http_server puma --bind tcp://127.0.0.1:0 --threads 64 "$apps/rails/protocol_rails.ru"
"$protocol/check.py" "$url" dbname=test --service rails "${@:2}" ||
  { failed=1 && tail -n 40 "$work/server"; }
