// A mistake in the application's code, found by this library.
// Thrown by the stage and by problem documents.
#pragma once

#include <stdexcept>
#include <string_view>

namespace idempotency {

/// Its text is made of constants and names in the code, never of a request, so it can go to any log.
class ProgramError : public std::logic_error {
public:
    using std::logic_error::logic_error;
};

/// The end of each message about functions that are missing or too old.
inline constexpr std::string_view how_to_install =
    "Run \"migrations/migrate up DATABASE\", or \"migrations/migrate portable DATABASE\" for the SQL-only installation.";

}  // namespace idempotency
