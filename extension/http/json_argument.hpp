// Reads an argument that is a JSON object of named values, and refuses those that make no sense.
// Used by open and close.
#pragma once

#include <array>
#include <cstddef>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "core/uuid.hpp"
#include "pg/arguments.hpp"

namespace idempotency {

/// The members of one argument. A null is the same as a missing member. Texts are valid until the entry point returns.
/// Each function throws pg::ServerError: 22004 if a value is required, and 22023 if it is of another kind.
class Members {
public:
    enum class Kind { string, strings, number, boolean, object };
    struct Known {
        std::string_view name;
        Kind kind;
    };

    /// What happens to a member that is not known.
    enum class Unknown {
        refused,  ///< so that an option of a newer library is never ignored
        ignored,  ///< for a claim, which a session of a newer version may have written
    };

    /// @param argument its name in errors
    /// @param object jsonb, or nothing for NULL
    /// @param known at most 20
    Members(const char* argument, std::optional<Datum> object, std::span<const Known> known,
            Unknown unknown = Unknown::refused);

    [[nodiscard]] std::optional<std::string_view> string(std::string_view name) const;
    [[nodiscard]] std::string_view required_string(std::string_view name) const;
    [[nodiscard]] std::vector<std::string_view> strings(std::string_view name) const;
    [[nodiscard]] std::optional<Uuid> uuid(std::string_view name) const;
    [[nodiscard]] Uuid required_uuid(std::string_view name) const;
    [[nodiscard]] std::optional<Datum> number(std::string_view name) const;  ///< numeric
    [[nodiscard]] bool boolean(std::string_view name, bool otherwise = false) const;
    [[nodiscard]] JsonbContainer* object(std::string_view name) const;  ///< or null

    [[nodiscard]] Datum datum() const noexcept { return PointerGetDatum(document_); }  ///< jsonb, of all members

    /// @param expected such as "a string"
    [[noreturn]] void refuse(std::string_view name, std::string_view expected) const;
    [[noreturn]] void fail_missing(std::string_view name) const;

private:
    void keep(std::string_view name, const JsonbValue& value, Unknown unknown);
    [[nodiscard]] const JsonbValue* find(std::string_view name) const;

    std::string argument_;
    std::span<const Known> known_;
    Jsonb* document_;
    std::array<std::optional<JsonbValue>, 20> values_;  ///< in the order of known_
};

[[nodiscard]] inline std::string_view string_of(const JsonbValue& value) noexcept {
    return {value.val.string.val, static_cast<std::size_t>(value.val.string.len)};
}

}  // namespace idempotency
