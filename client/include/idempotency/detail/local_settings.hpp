// Helps to undo SET LOCAL for the settings in libpqxx::Options::local_settings when a handler's transaction commits. In
// a keyed request that transaction is only a savepoint, so PostgreSQL would keep the values.
// It is not part of the interface.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "idempotency/core/export.hpp"

namespace idempotency::libpqxx::detail {

class IDEMPOTENCY_EXPORT LocalSettings {
public:
    explicit LocalSettings(std::vector<std::string> names);

    [[nodiscard]] const std::vector<std::string>& names() const noexcept { return names_; }

    /// A fragment to append to a SELECT list: ", current_setting(...)" for each of the settings.
    [[nodiscard]] const std::string& columns() const noexcept { return columns_; }

private:
    std::vector<std::string> names_;
    std::string columns_;
};

/// Detects a handler that expects a plain SET to outlast its transaction (libpqxx::Work). In a keyed request, Work is a
/// savepoint, and its commit() imitates the end of SET LOCAL by restoring the old values. That undoes a plain SET too.
/// So after SET, commit(), a write and RESET, the write has run without the setting, and the driver fails the request.
class PlainSetCheck {
public:
    void see_undo(std::string_view name) noexcept {
        ++undone_;
        can_change_rows_ |= !name.ends_with("timeout");
    }

    void see_set() noexcept { ++sets_; }
    void see_write() noexcept { has_write_ |= can_change_rows_; }

    /// Whether the handler has written after libpqxx::Work::commit undid all of its SETs (see the class comment). Call
    /// this function when the handler runs RESET, because a RESET shows that the handler thought a SET still applied.
    [[nodiscard]] bool was_undone_too_early() const noexcept { return has_write_ && sets_ == undone_; }

private:
    int sets_ = 0;
    int undone_ = 0;
    bool can_change_rows_ = false;
    bool has_write_ = false;
};

}  // namespace idempotency::libpqxx::detail
