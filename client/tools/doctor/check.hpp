// The checks of the doctor. A check is a name and a statement that judges by itself.
// The lists are in *_checks.cpp, and the statements in checks/; examine.cpp runs them.
#pragma once

#include <chrono>
#include <string>
#include <string_view>
#include <vector>

#include "idempotency/transaction.hpp"

namespace doctor {

/// In the order in which one outweighs another.
enum class Status { ok, unknown, warning, critical };

struct Finding {
    std::string check;
    Status status = Status::ok;
    std::string found;
    std::string
        remedy;  ///< what to type, a line each: "$ " is before a line for the shell, every other one is for psql
};

/// A check makes sense only if this is there.
enum class Needs {
    nothing,
    extension,
    table,
    local_table,  ///< one whose rows are on this server
    citus,        ///< and the table, whether Citus manages it or not
    bookkeeping,  ///< that setting, which an outdated installation lacks, and the table
    purposes,     ///< idempotency_install_purposes, which an outdated installation lacks, and the table
    reports,      ///< idempotency_open_cases, idempotency_stored_secrets, and the table
};

struct Check {
    std::string_view name;
    std::string_view about;  ///< what it looks at, for the usage text
    Needs needs = Needs::nothing;
    bool loads_library = false;  ///< the statement reads settings of the library
    bool in_schema = false;      ///< the check calls functions, or reads rows, in the extension's schema

    /// Rows of (status, found, remedy). A row that is ok counts when it is the only one.
    /// Names of fragments stand in braces. It sees pg_catalog alone, because other roles may create overloads elsewhere.
    /// So with in_schema, write {schema} before our names, and give arguments their exact types.
    std::string_view sql;
    std::string_view sql_with_workers{};  ///< replaces `sql` if Citus manages the table
    std::vector<idempotency::Parameter> parameters{};

    /// Rows of (status, found, remedy, statement) that count only if the statement fails. Its error says why.
    std::string_view trials{};

    /// The command to type as a superuser if the role lacks a right. {schema} and {role} stand for the names.
    std::string_view rights = "GRANT pg_monitor TO {role};";
};

struct Options {
    std::string conninfo;
    std::vector<std::string> skipped;  ///< names of checks
    /// How long a wait, an idle transaction or a key in progress may last. A transaction that keeps dead rows may last 30 times as long.
    std::chrono::seconds patience{120};
};

[[nodiscard]] std::vector<Check> installation_checks();
[[nodiscard]] std::vector<Check> configuration_checks();
[[nodiscard]] std::vector<Check> bookkeeping_checks();
[[nodiscard]] std::vector<Check> cleanup_checks(std::chrono::seconds patience);
[[nodiscard]] std::vector<Check> stored_keys_checks();
[[nodiscard]] std::vector<Check> running_checks(std::chrono::seconds patience);

/// A statement with the fragments that it names in braces.
[[nodiscard]] std::string whole(std::string_view sql);

/// For idempotency_stats(), and rows without their responses.
inline constexpr std::string_view rights_on_rows =
    "GRANT EXECUTE ON FUNCTION {schema}.idempotency_stats, {schema}.idempotency_key TO {role};\n"
    "GRANT SELECT (principal_id, key, state, created_at, expires_at) ON {schema}.idempotency_keys TO {role};";

}  // namespace doctor
