// Finds our functions in a database, checks their version, and reads their settings.
#pragma once

#include <chrono>
#include <optional>
#include <string>
#include <string_view>

#include "idempotency/service.hpp"

namespace idempotency::store {

/// Where our functions are in one database, and the settings that we have read there.
struct Installation {
    std::string schema;                            ///< quoted
    bool is_binary = false;                        ///< whether rows come in PostgreSQL's binary format
    std::chrono::milliseconds wait_limit{10'000};  ///< how long a concurrent retry waits for the first request
    std::string error_url = "about:blank";         ///< the type of a problem, with the placeholder {code}
    std::string role = {};                         ///< the quoted database role of the service; only for the log
    bool is_extension = false;                     ///< false for the SQL-only installation
};

/// The query has no row if pg_idempotency is not installed. Otherwise its columns are:
///
/// 0. the quoted schema of our functions
/// 1. 'forbidden' if the role may not use that schema, and otherwise NULL
/// 2. the quoted role
/// 3. the version if the schema has no idempotency_version() to ask, and otherwise NULL
/// 4. 'extension', or NULL for the SQL-only installation
[[nodiscard]] protocol::Query find_schema();

/// The first row of this query names the same schema as find_schema(), at less than half of the cost. There is no row
/// if the installation is too old to have idempotency_open.
[[nodiscard]] protocol::Query find_current_schema();

/// Makes an Installation from the row of find_schema().
/// @throws ProgramError with advice, if pg_idempotency is missing or too old, or if the role may not use its schema
[[nodiscard]] Installation installation_in(const protocol::Values& row, bool is_binary);

[[nodiscard]] protocol::Query read_settings(const Installation& installation);

/// Completes an Installation with the row of read_settings().
/// @throws ProgramError with advice, if pg_idempotency is too old
void add_settings(Installation& installation, const protocol::Values& row);

/// The member `type` of a problem with this code, as PostgreSQL would write it.
[[nodiscard]] std::string type_of_problem(const Installation& installation, std::string_view code);

/// Says why this library cannot work with a result of idempotency_version(), and what to type.
/// @return nothing if the version is new enough
[[nodiscard]] std::optional<std::string> objection_to(const std::string& version);

}  // namespace idempotency::store
