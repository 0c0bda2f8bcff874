// The check of the database's version for calls that run in the application's own transaction, without an exchange.
#pragma once

#include <functional>
#include <optional>
#include <string>

#include "idempotency/error.hpp"
#include "store/installation.hpp"
#include "base/program_error.hpp"

namespace idempotency {

/// Runs a query, and returns its first row. The result is empty if there is no row.
using FirstRow = std::function<protocol::Values(const std::string& sql)>;

/// The row of store::find_schema().
/// @throws Error 42883 if pg_idempotency is not installed
[[nodiscard]] inline protocol::Values find_functions(const FirstRow& first_row) {
    protocol::Values found = first_row(store::find_schema().sql);
    if (found.empty()) {
        throw Error("42883", "pg_idempotency is not installed in this database. " + std::string(how_to_install));
    }
    return found;
}

/// @param found the result of find_functions()
/// @throws Error 42883 if pg_idempotency is too old
inline void check_version(const protocol::Values& found, const FirstRow& first_row) {
    std::optional<std::string> version = found.at(3);
    if (!version) {
        version = first_row("SELECT " + found.at(0).value() + ".idempotency_version()").at(0);
    }
    if (const std::optional<std::string> objection = store::objection_to(version.value())) {
        throw Error("42883", *objection);
    }
}

}  // namespace idempotency
