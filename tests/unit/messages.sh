#!/usr/bin/env bash
# Checks that a wrong type gets one error or warning from the public headers, which names the remedy. Prints a line per test.
# Called by tests/run.sh.
. "$(dirname "$0")/../support/lib.sh"

# An installed header is a system header, so a warning inside of it would not be shown.
compiler_says() { # STATUS error|warning TEXT EXPRESSION
  printf '%s\n' '#include <idempotency/transaction.hpp>' 'using namespace idempotency;' \
    'enum class Color { red }; enum Visibility { hidden, shown };' \
    "void use(const Value& value, Transaction& transaction) { (void)$4; }" >"$work/wrong.cpp"
  ends_with "$1" "$2: .*$3" env LC_ALL=C "${CXX:-c++}" -std=c++20 -fsyntax-only \
    -Iclient -isystem client/include -I"$build/include" "$work/wrong.cpp" &&
    [ "$(grep -c "$2: " "$work/said")" = 1 ]
}
has_one_error() { compiler_says 1 error "$@"; }
has_one_warning() { compiler_says 0 warning "$@"; }

for type in Color std::string_view 'std::vector<int>' 'std::optional<Color>'; do
  test_that "Value::as<$type>" has_one_error 'Value::as reads a number' "value.as<$type>()"
done
test_that 'an optional parameter of another type' has_one_error 'A Parameter is a string' 'Parameter(std::optional(Color::red))'
for value in "'A'" shown "std::optional('A')" 'std::optional(shown)'; do
  test_that "the parameter $value" has_one_warning 'Pass a string' "transaction.execute(\"\", {$value})"
done
