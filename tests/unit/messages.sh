#!/usr/bin/env bash
# Checks that a wrong type gets one error from the public headers, which names the remedy. Prints a line per test.
# Called by tests/run.sh.
. "$(dirname "$0")/../support/lib.sh"

has_one_error() { # TEXT EXPRESSION
  printf '%s\n' '#include <idempotency/transaction.hpp>' 'using namespace idempotency;' 'enum class Color { red };' \
    "void use(const Value& value) { (void)$2; }" >"$work/wrong.cpp"
  ends_with 1 "error: .*$1" env LC_ALL=C "${CXX:-c++}" -std=c++20 -fsyntax-only -Iclient -Iclient/include -I"$build/include" "$work/wrong.cpp" &&
    [ "$(grep -c 'error: ' "$work/said")" = 1 ]
}

for type in Color std::string_view 'std::vector<int>' 'std::optional<Color>'; do
  test_that "Value::as<$type>" has_one_error 'Value::as reads a number' "value.as<$type>()"
done
test_that 'an optional parameter of another type' has_one_error 'A Parameter is a string' 'Parameter(std::optional(Color::red))'
