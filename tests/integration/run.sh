#!/usr/bin/env bash
# Runs the integration tests: the C++ library on a real server.
# The arguments are for GoogleTest. TEST_PROGRAM=boost_tests runs the tests that need Boost.
# SHORTCUT=off makes the extension write only by SQL.
. "$(dirname "$0")/../support/lib.sh"

start_watched_server
IDEMPOTENCY_TEST_CONNINFO=$conninfo "$build/tests/${TEST_PROGRAM:-integration_tests}" "$@" || failed=1
[ $# != 0 ] || test_shortcut claim completion
