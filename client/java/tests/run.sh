#!/usr/bin/env bash
# Tests what the conformance service cannot show of client/java: its layout, its README, Spring Boot, outages and costs.
#
#   run.sh [PYTEST-ARGUMENT...]
#   run.sh released [PYTEST-ARGUMENT...]    tests with the filter of 1.6, after tests/released/unpack.sh
#
# SPRING_BOOT=3.5.16 chooses another version for transaction_test.py.
. "$(dirname "$0")/../../../tests/support/lib.sh"
here=client/java/tests
export JAVA_BUILD=$work/java PYTHONDONTWRITEBYTECODE=1

run_pytest() { /usr/bin/python3 -m pytest "$@"; }

run_on_spring_boot() { # SOURCE: Spring reads class files, so java cannot run the source directly
  javac -proc:none -d "$work/classes" -cp "$work/java/boot/*" "$1" &&
    java -cp "$work/classes:$work/java/boot/*" Main \
      "--spring.datasource.url=jdbc:postgresql://127.0.0.1:$port/test?user=service"
}

tests/support/packages.sh python3-pytest
"$apps/java/build.sh" "$work/java"
"$apps/java/boot/build.sh" "$work/java"
javac -proc:none -d "$work/java/boot" -cp "$work/java/boot/*" "$here/WarningMemory.java"
start_protocol_server test "${INSTALLATION:-extension}"
hand_over_to_pytest
if [ "${1:-}" = released ]; then
  test_that 'java: the keys of the filter of 1.6' run_pytest "$here/released_test.py" "${@:2}"
  test_that 'java: the names of 1.7' java -cp "$work/java/*" tests/released/1.7/java/Main.java \
    "jdbc:postgresql://127.0.0.1:$port/test?user=service" "$work/tomcat"
  test_that 'java: the names of 1.8' run_on_spring_boot tests/released/1.8/java/Main.java
else
  test_that 'java: google-java-format' finds_nothing "$here/format.sh"
  test_that 'java: the package' run_pytest "$here" --ignore "$here/released_test.py" "$@"
fi
