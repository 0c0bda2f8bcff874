// Parameters of statements, and the rows of their results.
#include <libpq-fe.h>

#include <algorithm>
#include <cerrno>
#include <clocale>
#include <cmath>
#include <cstdlib>
#include <memory>
#include <new>
#include <optional>
#include <stdexcept>
#include <utility>

#ifdef __APPLE__
#include <xlocale.h>
#endif

#include "idempotency/transaction.hpp"

namespace idempotency {
namespace {

#ifdef __cpp_lib_to_chars
template <typename Number>
bool read_floating(std::string_view text, Number& number) {
    const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
    return error == std::errc() && end == text.data() + text.size();
}
#else
/// Stands in for std::from_chars where that cannot read floating-point numbers. It takes the same texts, in any locale.
template <typename Number>
bool read_floating(std::string_view text, Number& number) {
    static const locale_t plain = newlocale(LC_ALL_MASK, "C", locale_t{});
    if (plain == locale_t{}) {
        throw std::bad_alloc();
    }
    if (text.empty() || text.front() == '+' || text.find_first_of(" \t\n\v\f\rxX") != std::string_view::npos) {
        return false;
    }
    const std::string copy(text);
    char* end = nullptr;
    errno = 0;
    if constexpr (std::same_as<Number, float>) {
        number = strtof_l(copy.c_str(), &end, plain);
    } else if constexpr (std::same_as<Number, double>) {
        number = strtod_l(copy.c_str(), &end, plain);
    } else {
        number = strtold_l(copy.c_str(), &end, plain);
    }
    const bool is_out_of_range = errno == ERANGE && (number == 0 || std::isinf(number));
    return !is_out_of_range && end == copy.c_str() + copy.size();
}
#endif

/// The OIDs of PostgreSQL's own types never change. A result reports a domain as its base type.
enum class ColumnType : Oid {
    boolean = 16,
    bytea = 17,
    single_char = 18,
    name = 19,
    text = 25,
    plain_json = 114,
    xml = 142,
    unknown = 705,
    bpchar = 1042,
    varchar = 1043,
    refcursor = 1790,
    cstring = 2275,
    first_user_defined = 16384,
};

bool is_text_in_binary_format(ColumnType type) {
    switch (type) {
        case ColumnType::single_char:
        case ColumnType::name:
        case ColumnType::text:
        case ColumnType::plain_json:
        case ColumnType::xml:
        case ColumnType::unknown:
        case ColumnType::bpchar:
        case ColumnType::varchar:
        case ColumnType::refcursor:
        case ColumnType::cstring:
            return true;
        default:
            // An enum comes as its label. An array, a composite or a range is not text, but starts with a control byte.
            return type >= ColumnType::first_user_defined;
    }
}

struct ResultColumn {
    ColumnType type;
    Format format;
};

std::optional<ResultColumn> column_of(const PGresult* result, std::optional<int> number) {
    if (!number) {
        return std::nullopt;
    }
    return ResultColumn{ColumnType{PQftype(result, *number)},
                        PQfformat(result, *number) == 0 ? Format::text : Format::binary};
}

/// Decodes the text of a bytea, with either setting of bytea_output.
std::string unescape_bytea(const std::string& text) {
    std::size_t size = 0;
    const std::unique_ptr<unsigned char, decltype(&PQfreemem)> bytes(
        PQunescapeBytea(reinterpret_cast<const unsigned char*>(text.c_str()), &size), PQfreemem);
    if (!bytes) {
        throw std::bad_alloc();
    }
    return {reinterpret_cast<const char*>(bytes.get()), size};
}

}  // namespace

Parameter Parameter::binary(std::string_view bytes) {
    Parameter parameter(std::nullopt);
    parameter.value_ = std::string(bytes);
    parameter.is_binary_ = true;
    return parameter;
}

Parameter::Parameter(std::string text) : value_(std::move(text)) {
    if (value_->contains('\0')) {
        throw Error("22021", "a text parameter contains a NUL byte", "PostgreSQL cannot store it in a text.");
    }
}

std::string_view Value::text() const {
    if (!text_) {
        throw Error("22004", "column " + std::string(column_) + " is NULL", {}, "Read it as std::optional.");
    }
    return *text_;
}

std::string Value::bytes() const {
    std::string value(text());
    const std::optional<ResultColumn> column = column_of(result_.get(), number_);
    if (!column || column->type != ColumnType::bytea) {
        fail();
    }
    if (column->format == Format::text) {
        return unescape_bytea(value);
    }
    return value;
}

bool Value::is_readable() const {
    using namespace std::string_view_literals;
    const bool looks_like_binary_bool = text_ == "\0"sv || text_ == "\1"sv;  // as an empty range does
    if (PQbinaryTuples(result_.get()) == 0 && !looks_like_binary_bool) {
        return true;
    }
    const std::optional<ResultColumn> column = column_of(result_.get(), number_);
    if (!column || column->type == ColumnType::boolean || column->type == ColumnType::bytea) {
        return true;
    }
    return is_text_in_binary_format(column->type) && !looks_like_binary_bool;
}

void Value::fail() const {
    throw Error("22P02", "column " + std::string(column_) + " has another type",
                "Its value is " + std::string(text()) + ".");
}

bool Value::read(std::string_view text, bool& truth) {
    using namespace std::string_view_literals;
    // The last entry of each list is the value in PostgreSQL's binary format.
    static constexpr std::string_view yes[] = {"t", "true", "y", "yes", "on", "1", "\1"};
    static constexpr std::string_view no[] = {"f", "false", "n", "no", "off", "0", "\0"sv};
    const auto lower = [](char c) { return c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : c; };
    const auto is_text = [&](std::string_view word) { return std::ranges::equal(text, word, {}, lower); };
    truth = std::ranges::any_of(yes, is_text);
    return truth || std::ranges::any_of(no, is_text);
}

bool Value::read(std::string_view text, Uuid& uuid) {
    const std::optional<Uuid> parsed = Uuid::parse(text);
    uuid = parsed.value_or(Uuid{});
    return parsed.has_value();
}

bool Value::read(std::string_view text, float& number) { return read_floating(text, number); }
bool Value::read(std::string_view text, double& number) { return read_floating(text, number); }
bool Value::read(std::string_view text, long double& number) { return read_floating(text, number); }

Rows::Rows(pg_result* result) : result_(result, PQclear) {}

std::size_t Rows::size() const noexcept { return static_cast<std::size_t>(PQntuples(result_.get())); }

std::size_t Rows::columns() const noexcept { return static_cast<std::size_t>(PQnfields(result_.get())); }

Row Rows::operator[](std::size_t row) const {
    if (row >= size()) {
        throw std::out_of_range("the result has " + std::to_string(size()) + " rows");
    }
    return {*this, row};
}

std::uint64_t Rows::affected() const noexcept { return std::strtoull(PQcmdTuples(result_.get()), nullptr, 10); }

Row::Row(const Rows& rows, std::size_t number) : result_(rows.result_), number_(number) {}

std::size_t Row::size() const noexcept { return static_cast<std::size_t>(PQnfields(result_.get())); }

Value Row::operator[](std::string_view column) const {
    const int number = PQfnumber(result_.get(), ('"' + std::string(column) + '"').c_str());
    if (number < 0) {
        throw Error("42703", "the result has no column " + std::string(column));
    }
    return (*this)[static_cast<std::size_t>(number)];
}

Value Row::operator[](std::size_t column) const {
    const PGresult* const result = result_.get();
    const int row = static_cast<int>(number_);
    const int number = static_cast<int>(column);
    if (number >= PQnfields(result)) {
        throw Error("42703", "the result has " + std::to_string(PQnfields(result)) + " columns");
    }
    Value value(PQfname(result, number), std::nullopt, result_);
    value.number_ = number;
    if (PQgetisnull(result, row, number) == 0) {
        const auto size = static_cast<std::size_t>(PQgetlength(result, row, number));
        value.text_.emplace(PQgetvalue(result, row, number), size);
    }
    return value;
}

}  // namespace idempotency
