// Converts between the encoding of the database and UTF-8, which HTTP bodies and hashes use.
#pragma once

#include <optional>
#include <string_view>

#include "pg/arguments.hpp"

namespace pg {

/// Converts text from the encoding of the database to UTF-8. The result is valid only until `text` is freed or the
/// running SQL function returns, whichever comes first.
[[nodiscard]] inline std::string_view utf8_of(std::string_view text) {
    const char* const utf8 =
        make([&] { return pg_server_to_any(text.data(), static_cast<int>(text.size()), PG_UTF8); });
    return utf8 == text.data() ? text : std::string_view(utf8);
}

/// Converts a value of the type text from the encoding of the database to UTF-8.
/// @return bytea
[[nodiscard]] inline Datum to_utf8(Datum text) {
    const std::string_view utf8 = utf8_of(bytes_of(text));
    return utf8.data() == bytes_of(text).data() ? text : text_datum(utf8);
}

/// Converts UTF-8 to the encoding of the database.
/// @param bytes bytea
/// @return text, or nothing if the bytes are not UTF-8, have a NUL, or have a character that the database lacks
[[nodiscard]] inline std::optional<Datum> from_utf8(Datum bytes) {
    const std::string_view utf8 = bytes_of(bytes);
    try {
        const char* const text =
            make([&] { return pg_any_to_server(utf8.data(), static_cast<int>(utf8.size()), PG_UTF8); });
        return text == utf8.data() ? bytes : text_datum(text);
    } catch (const ServerError& error) {
        if (ERRCODE_TO_CATEGORY(error.sqlstate()) != ERRCODE_DATA_EXCEPTION) {
            throw;
        }
        // The conversion has no side effects and holds no resources, so we can ignore its error without a rollback.
        return std::nullopt;
    }
}

}  // namespace pg
