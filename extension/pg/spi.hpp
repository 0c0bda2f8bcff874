// SPI as C++: a connection for the length of a scope, and statements.
#pragma once

#include <cstdint>
#include <exception>
#include <initializer_list>
#include <optional>
#include <string>

#include "pg/arguments.hpp"

namespace pg {

/// A connection to SPI. Closed at the end of the scope, except when an exception leaves it: then the server's own clean-up at the end of the
/// failed (sub)transaction closes it, since a connection of a deeper function may lie on top.
class Spi {
public:
    /// @param options 0, or SPI_OPT_NONATOMIC for a procedure that commits
    explicit Spi(int options = 0) : exceptions_(std::uncaught_exceptions()) {
        call([&] { SPI_connect_ext(options); });
    }
    ~Spi() {
        if (std::uncaught_exceptions() == exceptions_) {
            SPI_finish();
        }
    }
    Spi(const Spi&) = delete;
    Spi& operator=(const Spi&) = delete;

private:
    int exceptions_;
};

/// A parameter of a statement. Points to the value that it was made from.
struct Parameter {
    Parameter(Oid type_given, std::optional<Datum> value_given) noexcept : type(type_given), value(value_given) {}
    Parameter(const std::string& string) : Parameter(TEXTOID, text_datum(string)) {}
    Parameter(const idempotency::Uuid& uuid) noexcept : Parameter(UUIDOID, uuid_datum(uuid)) {}
    Parameter(const std::optional<idempotency::Uuid>& uuid) noexcept : Parameter(UUIDOID, uuid_datum(uuid)) {}

    Oid type;
    std::optional<Datum> value;  ///< nothing is NULL
};
using Parameters = std::initializer_list<Parameter>;

/// Runs one statement with at most ten parameters. Names in it must be quoted.
/// @return how many rows it returned or wrote
/// @throws ServerError
std::uint64_t execute(const std::string& sql, Parameters parameters = {});

/// The snapshot of a statement: everything that is committed by now, or that of the calling statement.
enum class Sees { now, as_caller };

/// A statement whose plan is kept for the session.
class Statement {
public:
    /// @param sql with %s in place of the schema, or %1$s if it has several such places
    constexpr explicit Statement(const char* sql) noexcept : sql_(sql) {}

    /// As pg::execute.
    std::uint64_t execute(const char* schema, Parameters parameters, Sees sees);

    /// Frees the plan, for a statement that ends before the session does. The statement must not be running.
    void free_plan() noexcept;

private:
    const char* sql_;
    SPIPlanPtr plan_ = nullptr;
    char schema_[NAMEDATALEN] = "";  ///< that the plan is for; it can be renamed
};

/// A column of the row that the last statement returned; nothing for NULL. Lives until the connection to SPI is closed.
[[nodiscard]] std::optional<Datum> column(int number);

}  // namespace pg
