// Reads the arguments of an SQL function into plain C++ values, and refuses those that make no sense.
// Each function names the argument as the SQL declaration does.
#pragma once

#include <initializer_list>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "idempotency/core/fingerprint.hpp"
#include "idempotency/core/uuid.hpp"
#include "pg/boundary.hpp"

namespace pg {

/// The arguments of one call. A NULL where a value is needed raises 22004 with the argument's name.
class Arguments {
public:
    explicit Arguments(FunctionCallInfo fcinfo) noexcept : fcinfo_(fcinfo) {}

    [[nodiscard]] bool is_null(int index) const noexcept { return fcinfo_->args[index].isnull; }
    [[nodiscard]] Datum datum(int index) const noexcept { return fcinfo_->args[index].value; }

    [[nodiscard]] idempotency::Uuid uuid(int index, const char* name) const;
    [[nodiscard]] std::optional<idempotency::Uuid> optional_uuid(int index) const noexcept;
    /// The bytes of a text or bytea argument; valid until the entry point returns.
    [[nodiscard]] std::string_view bytes(int index, const char* name) const;
    /// As bytes, empty for NULL.
    [[nodiscard]] std::string_view bytes_or_empty(int index) const;
    /// A text or bytea argument that bytes_of can read. A value from a table can be compressed, or stored somewhere else.
    [[nodiscard]] std::optional<Datum> detoasted(int index) const;
    [[nodiscard]] int integer(int index, const char* name) const;
    [[nodiscard]] bool boolean(int index) const noexcept { return !is_null(index) && DatumGetBool(datum(index)); }
    /// The elements of an argument text[], at least one and none of them NULL.
    [[nodiscard]] std::vector<std::string_view> texts(int index, const char* name) const;

private:
    void require(int index, const char* name) const;

    FunctionCallInfo fcinfo_;
};

/// A UUID as the server's type. Points into `uuid`, which must outlive the use.
inline Datum uuid_datum(const idempotency::Uuid& uuid) noexcept {
    return PointerGetDatum(const_cast<std::uint8_t*>(uuid.bytes.data()));
}

/// The same. Nothing is NULL.
inline std::optional<Datum> uuid_datum(const std::optional<idempotency::Uuid>& uuid) noexcept {
    return uuid ? std::optional(uuid_datum(*uuid)) : std::nullopt;
}

/// A value of the server's type uuid.
[[nodiscard]] idempotency::Uuid uuid_of(Datum value) noexcept;

/// Text or bytea as a server value, in the entry memory. Both have the same representation.
[[nodiscard]] Datum text_datum(std::string_view text);

/// The bytes of such a value, which must not be compressed or stored elsewhere.
[[nodiscard]] std::string_view bytes_of(Datum text) noexcept;

/// A column of a row that a function returns.
struct Column {
    const char* name;
    Oid type;
};

/// The type of such rows, for the life of the session.
[[nodiscard]] TupleDesc row_type(std::initializer_list<Column> columns);

/// A row as a server value, in the entry memory. Up to five columns. One without a value is NULL.
[[nodiscard]] Datum row_datum(TupleDesc type, std::initializer_list<std::optional<Datum>> columns);

}  // namespace pg
