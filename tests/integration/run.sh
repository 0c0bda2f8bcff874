#!/usr/bin/env bash
# Runs the integration tests: the C++ library on a real server.
# The arguments are for GoogleTest. TEST_PROGRAM=boost_tests runs the tests that need Boost.
. "$(dirname "$0")/../support/lib.sh"

start_server
IDEMPOTENCY_TEST_CONNINFO=$conninfo "$build/tests/${TEST_PROGRAM:-integration_tests}" "$@" || failed=1
