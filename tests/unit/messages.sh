#!/usr/bin/env bash
# Checks that a wrong type gets one error from the public headers, which names the remedy. Prints a line per test.
. "$(dirname "$0")/../support/lib.sh"

has_one_error() { # TEXT EXPRESSION
  printf '%s\n' '#include <idempotency/transaction.hpp>' 'using namespace idempotency;' \
    'enum class Color { red }; enum Visibility { hidden, shown };' \
    "void use(const Value& value, Transaction& transaction) { (void)$2; }" >"$work/wrong.cpp"
  ends_with 1 "$1" env LC_ALL=C "${CXX:-c++}" -std=c++23 -fsyntax-only \
    -isystem client/include "$work/wrong.cpp" &&
    [ "$(grep -c 'error: ' "$work/said")" = 1 ]
}

for type in Color std::string_view 'std::vector<int>' 'std::optional<Color>'; do
  test_that "Value::as<$type>" has_one_error 'Value::as reads a number' "value.as<$type>()"
done
test_that 'an optional parameter of another type' has_one_error 'A Parameter is a string' 'Parameter(std::optional(Color::red))'
for value in "'A'" shown "std::optional('A')" 'std::optional(shown)'; do
  test_that "the parameter $value" has_one_error 'pass a string' "transaction.execute(\"\", {$value})"
done

cat >"$work/contexts.cpp" <<'CPP'
#include <idempotency/stage.hpp>
using namespace idempotency;
void use(Transaction& tx, const Operation& operation, Actor& actor, std::string id, std::optional<std::string> key) {
    Context variables(tx, operation, actor, id, key, 1);
    Context constants{tx, operation, std::as_const(actor), std::as_const(id), std::as_const(key), 1, Uuid{}};
    Context wrappers(std::ref(tx), std::cref(operation), std::ref(actor), id, key, id.size());
    Context braces(tx, {.action = "pay"}, actor, id, key, 1); // dangles
    Context returned(tx, operation, Actor::of("ann"), id, key, 1); // dangles
    Context literal(tx, operation, actor, "id", key, 1); // dangles
    Context no_key(tx, operation, actor, id, std::nullopt, 1); // dangles
    Context converted(tx, operation, actor, id, id, 1); // dangles
    Context all(tx, {}, {}, {}, {}, {}); // dangles
    BasicContext basic(operation, actor, id, key, 1);
    BasicContext basic_literal(operation, actor, "id", key, 1); // dangles
}
CPP
fails_where_a_context_dangles() {
  ends_with 1 'no matching' env LC_ALL=C "${CXX:-c++}" -std=c++23 -fsyntax-only \
    -isystem client/include "$work/contexts.cpp" &&
    diff <(grep -n dangles "$work/contexts.cpp" | cut -d : -f1) <(grep 'contexts.cpp:.*error: ' "$work/said" | cut -d : -f2)
}
test_that 'a Context from temporaries' fails_where_a_context_dangles
