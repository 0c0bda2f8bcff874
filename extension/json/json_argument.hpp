// Reads an SQL argument that is a JSON object, and raises an error for a member with an unknown name or a wrong type.
#pragma once

#include <array>
#include <cstddef>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "idempotency/core/uuid.hpp"
#include "pg/arguments.hpp"

namespace idempotency {

/// The members of an SQL argument that is a JSON object. A JSON null counts as a missing member. The returned strings
/// are valid until the running SQL function returns.
/// The functions throw pg::ServerError: 22004 if a required member is missing, and 22023 if a value has a wrong type.
class Members {
public:
    enum class Kind { string, strings, number, boolean, object };
    struct Known {
        std::string_view name;
        Kind kind;
    };

    /// What happens to a member whose name is not in the list of known members.
    enum class Unknown {
        refused,  ///< raise an error, so that an option of a newer library is never silently ignored
        ignored,  ///< skip the member, because a newer version of the extension may have added it to a claim
    };

    /// @param argument the name of the SQL argument, for error messages
    /// @param object jsonb, or nothing for NULL
    /// @param known the names and types of the allowed members, at most 24
    Members(const char* argument, std::optional<Datum> object, std::span<const Known> known,
            Unknown unknown = Unknown::refused);

    [[nodiscard]] bool contains(std::string_view name) const { return find(name) != nullptr; }
    [[nodiscard]] std::optional<std::string_view> string(std::string_view name) const;
    [[nodiscard]] std::string_view required_string(std::string_view name) const;
    [[nodiscard]] std::vector<std::string_view> strings(std::string_view name) const;
    [[nodiscard]] std::optional<Uuid> uuid(std::string_view name) const;
    [[nodiscard]] Uuid required_uuid(std::string_view name) const;
    [[nodiscard]] std::optional<Datum> number(std::string_view name) const;  ///< numeric
    [[nodiscard]] bool boolean(std::string_view name, bool otherwise = false) const;
    [[nodiscard]] JsonbContainer* object(std::string_view name) const;  ///< nullptr if the member is missing

    [[nodiscard]] Datum datum() const noexcept { return PointerGetDatum(document_); }  ///< the whole object, as jsonb

    /// Raises the error for a member with a wrong value.
    /// @param expected what the value must be, such as "a string"
    [[noreturn]] void refuse(std::string_view name, std::string_view expected) const;
    [[noreturn]] void fail_missing(std::string_view name) const;

private:
    void keep(std::string_view name, const JsonbValue& value, Unknown unknown);
    [[nodiscard]] const JsonbValue* find(std::string_view name) const;

    std::string argument_;
    std::span<const Known> known_;
    Jsonb* document_;
    std::array<std::optional<JsonbValue>, 24> values_;  ///< in the order of known_
};

[[nodiscard]] inline std::string_view string_of(const JsonbValue& value) noexcept {
    return {value.val.string.val, static_cast<std::size_t>(value.val.string.len)};
}

}  // namespace idempotency
