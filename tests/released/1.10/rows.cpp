// Runs what version 1.10 added to the C++ library: Value::bytes, and results as standard ranges.
// Called by tests/released/run.sh, with libpq's variables.
#undef NDEBUG
#include <algorithm>
#include <array>
#include <cassert>
#include <idempotency/pool.hpp>
#include <idempotency/transaction.hpp>
#include <ranges>
#include <string>

using namespace idempotency;

static_assert(std::ranges::random_access_range<Rows> && std::ranges::sized_range<Rows>);
static_assert(std::ranges::random_access_range<Row> && std::ranges::sized_range<Row>);

namespace {

void a_bytea_is_read_as_bytes(Transaction& transaction) {
    const Row row = transaction.execute("SELECT '\\x00ff'::bytea, 7, NULL::bytea")[0];
    assert(row[0].bytes() == std::string("\0\xff", 2));
    assert(row[1].as<int>() == 7);

    const auto sqlstate_of = [](const Value& value) {
        try {
            return value.bytes();
        } catch (const Error& error) {
            return error.sqlstate();
        }
    };
    assert(sqlstate_of(row[1]) == "22P02");
    assert(sqlstate_of(row[2]) == "22004");
}

void results_are_ranges(Transaction& transaction) {
    const Rows rows = transaction.execute("SELECT n, 10 * n FROM generate_series(1, 3) AS n ORDER BY n");
    const auto first_column = [](const Row& row) { return row[0].as<int>(); };
    assert(std::ranges::equal(rows | std::views::reverse | std::views::transform(first_column), std::array{3, 2, 1}));

    const Row last = rows.begin()[2];
    const auto number = [](const Value& value) { return value.as<int>(); };
    assert(last.size() == 2);
    assert(std::ranges::equal(last | std::views::transform(number), std::array{3, 30}));
}

}  // namespace

int main() {
    Pool pool("");
    pool.run(a_bytea_is_read_as_bytes);
    pool.run(results_are_ranges);
}
