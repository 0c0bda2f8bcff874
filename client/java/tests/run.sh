#!/usr/bin/env bash
# Tests what the conformance service cannot show of client/java: its layout, its README, Spring Boot, outages and costs.
#
#   run.sh [PYTEST-ARGUMENT...]
#
# SPRING_BOOT=3.5.16 chooses another version for transaction_test.py.
. "$(dirname "$0")/../../../tests/support/lib.sh"
install_python_packages
here=client/java/tests
export JAVA_BUILD=$work/java PYTHONDONTWRITEBYTECODE=1
export MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}" # a short run has no use for the optimizing compiler

run_pytest() { python3 -m pytest "$@"; }

"$apps/java/build.sh" "$work/java"
"$apps/java/boot/build.sh" "$work/java"
start_protocol_server test "${INSTALLATION:-extension}"
hand_over_to_pytest
test_that 'java: google-java-format' finds_nothing "$here/format.sh"
test_that 'java: the package' run_pytest "$here" "$@"
