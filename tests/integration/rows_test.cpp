// The values of a result in both formats, and its rows as standard ranges.
#include <gmock/gmock.h>

#include <algorithm>
#include <random>
#include <ranges>

#include "idempotency/pool.hpp"
#include "test_database.hpp"

namespace rows_test {

using namespace idempotency;
using testing::ElementsAre;

/// The value, or nothing if Value::as refuses it.
template <typename Type>
std::optional<Type> try_as(const Value& value) {
    try {
        return value.as<Type>();
    } catch (const Error& error) {
        EXPECT_EQ(error.sqlstate(), "22P02");
        return std::nullopt;
    }
}

template <typename Type>
void expect_same_or_refused(const Value& binary, const Value& text) {
    if (const std::optional<Type> value = try_as<Type>(binary)) {
        EXPECT_EQ(value, try_as<Type>(text)) << text.text();
    }
}

auto throws(const std::string& sqlstate) {
    return testing::Throws<Error>(testing::Property(&Error::sqlstate, sqlstate));
}

class ResultRows : public testing::Test {
protected:
    Value select(const std::string& expression, Format format, std::vector<Parameter> parameters = {}) {
        return transaction.execute("SELECT " + expression, std::move(parameters), format)[0][0];
    }

    std::string random_bytes(std::size_t size, unsigned first, unsigned last) {
        std::string bytes(size, '\0');
        std::ranges::generate(bytes, [&] { return static_cast<char>(first + random() % (last - first + 1)); });
        return bytes;
    }

    TestDatabase database;
    Pool pool{database.conninfo()};
    Loan loan{pool};
    Transaction transaction = Transaction::begin(loan.connection);
    std::mt19937 random{1};
};

TEST_F(ResultRows, BinaryValueOfAnyTypeReadsAsItsTextOrThrows) {
    std::vector<std::string> inputs = {
        "12", "no", "on", "true", "-1.5", "\1", std::string(1, '\0'), Uuid{}.to_string()};
    for (const std::size_t size : {1, 2, 4, 6, 8, 12, 16, 24, 32}) {
        inputs.push_back(random_bytes(size, '0', '9'));
    }
    transaction.execute("CREATE TYPE span AS RANGE (subtype = float8)");
    transaction.execute("CREATE DOMAIN quantity AS smallint");
    // The text of a bytea is an encoding of its bytes, so the two formats differ.
    const Rows types = transaction.execute(
        "SELECT format_type(oid, -1) FROM pg_type"
        " WHERE typtype NOT IN ('c', 'p') AND typcategory <> 'A' AND typname <> 'bytea'");
    transaction.execute("SAVEPOINT input");

    int compared = 0;
    for (const Row type : types) {
        const std::string cast = "$1::" + type[0].as<std::string>();
        SCOPED_TRACE(cast);
        for (const std::string& input : inputs) {
            try {
                const Value binary = select(cast, Format::binary, {Parameter::binary(input)});
                const Value text = select(cast, Format::text, {Parameter::binary(input)});
                expect_same_or_refused<long long>(binary, text);
                expect_same_or_refused<double>(binary, text);
                expect_same_or_refused<bool>(binary, text);
                expect_same_or_refused<Uuid>(binary, text);
                ++compared;
            } catch (const Error&) {  // these bytes are not a value of this type
                transaction.execute("ROLLBACK TO input");
            }
        }
    }
    EXPECT_GT(compared, 100);
}

TEST_F(ResultRows, BinaryStringReadsAsANumber) {
    transaction.execute("CREATE TYPE answer AS ENUM ('4')");
    transaction.execute("CREATE DOMAIN word AS text");
    for (const std::string type : {"text", "varchar", "char(1)", "\"char\"", "name", "json", "refcursor", "cstring",
                                   "bytea", "answer", "word"}) {
        EXPECT_EQ(try_as<int>(select("'4'::" + type, Format::binary)), 4) << type;
    }
}

TEST_F(ResultRows, ColumnsWithOneNameKeepTheirTypes) {
    const Row row =
        transaction.execute("SELECT '12' AS n, 12594::smallint AS n, NULL::int AS n", {}, Format::binary)[0];
    EXPECT_EQ(row[0].as<int>(), 12);
    EXPECT_THAT([&] { return row[1].as<std::optional<int>>(); }, throws("22P02"));
    EXPECT_THAT([&] { return row[2].as<int>(); }, throws("22004"));
    EXPECT_EQ(row[2].as<std::optional<int>>(), std::nullopt);
}

TEST_F(ResultRows, StringKeepsTheRawBytesOfABinaryValue) {
    EXPECT_EQ(select("258::smallint", Format::binary).as<std::string>(), "\1\2");
}

TEST_F(ResultRows, ControlCharacterIsNotABool) {
    for (const Format format : {Format::text, Format::binary}) {
        EXPECT_EQ(try_as<bool>(select("chr(1)", format)), std::nullopt);
        EXPECT_EQ(try_as<bool>(select("true", format)), true);
    }
}

TEST(ValueByHand, ReadsWithoutAResult) {
    EXPECT_EQ(Value("n", "42").as<int>(), 42);
    EXPECT_TRUE(Value("n", "\1").as<bool>());
}

TEST_F(ResultRows, ByteaReadsAsItsBytes) {
    std::vector<std::string> inputs = {"\\x6162", "\\001", std::string(3, '\0')};
    for (std::size_t size = 0; size < 50; ++size) {
        inputs.push_back(random_bytes(size, 0, 255));
    }
    for (const std::string output : {"hex", "escape"}) {
        transaction.execute("SET LOCAL bytea_output = " + output);
        for (const std::string& bytes : inputs) {
            EXPECT_EQ(select("$1::bytea", Format::text, {Parameter::binary(bytes)}).bytes(), bytes);
            EXPECT_EQ(select("$1::bytea", Format::binary, {Parameter::binary(bytes)}).bytes(), bytes);
        }
    }
}

TEST_F(ResultRows, NothingElseReadsAsBytes) {
    EXPECT_THAT([&] { return select("'\\x61'::text", Format::text).bytes(); }, throws("22P02"));
    EXPECT_THAT([&] { return select("NULL::bytea", Format::text).bytes(); }, throws("22004"));
    EXPECT_THAT([] { return Value("n", "\\x61").bytes(); }, throws("22P02"));
}

static_assert(std::ranges::random_access_range<const Rows> && std::ranges::sized_range<const Rows>);
static_assert(std::ranges::random_access_range<const Row> && std::ranges::sized_range<const Row>);

std::vector<int> numbers_in(std::ranges::range auto&& values) {
    std::vector<int> numbers;
    std::ranges::transform(values, std::back_inserter(numbers), &Value::as<int>);
    return numbers;
}

TEST_F(ResultRows, WorkWithViewsAndAlgorithms) {
    const Rows rows = transaction.execute("VALUES (1, 2), (3, 4), (5, 6)");
    EXPECT_THAT(numbers_in(rows | std::views::reverse | std::views::join), ElementsAre(5, 6, 3, 4, 1, 2));
    EXPECT_THAT(numbers_in(rows[1] | std::views::reverse), ElementsAre(4, 3));
    EXPECT_THAT(numbers_in(transaction.execute("SELECT")[0]), ElementsAre());
    EXPECT_EQ(std::vector(rows.begin(), rows.end()).size(), 3U);

    const auto found = std::ranges::lower_bound(rows, 3, {}, [](const Row& row) { return row[0].as<int>(); });
    EXPECT_EQ(found, (Rows::Iterator{.rows = &rows, .row = 1}));
}

void expect_arithmetic_over_two_elements(const std::ranges::range auto& range) {
    auto position = range.begin();
    EXPECT_EQ(position++, range.end() - 2);
    EXPECT_EQ(position--, 1 + range.begin());
    EXPECT_EQ(position - range.end(), -2);
    EXPECT_LT(position, range.end());
    EXPECT_EQ(std::prev(range.end(), 2), position);
}

TEST_F(ResultRows, IteratorsMoveInBothDirections) {
    const Rows rows = transaction.execute("VALUES (1, 2), (3, 4)");
    expect_arithmetic_over_two_elements(rows);
    expect_arithmetic_over_two_elements(rows[0]);
    EXPECT_EQ(rows.end()[-1].begin()[1].as<int>(), 4);
}

}  // namespace rows_test
