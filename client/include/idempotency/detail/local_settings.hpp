// The settings whose SET LOCAL ends with a transaction of the handler.
// Used by the driver for libpqxx. It is not part of the interface.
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

    /// The SQL columns that read the values of the settings, each with a comma in front.
    [[nodiscard]] const std::string& columns() const noexcept { return columns_; }

private:
    std::vector<std::string> names_;
    std::string columns_;
};

/// PostgreSQL does not tell SET from SET LOCAL before the real commit, so the commit of a Work undoes both.
/// This class notices a handler that relied on a plain SET: it writes after that commit, and then resets the setting.
class PlainSetCheck {
public:
    void see_undo(std::string_view name) noexcept {
        ++undone_;
        can_change_rows_ |= !name.ends_with("timeout");
    }

    void see_set() noexcept { ++sets_; }
    void see_write() noexcept { has_write_ |= can_change_rows_; }

    /// Call it at a RESET: whether that RESET must be meant for a setting that we had already undone before a write.
    [[nodiscard]] bool was_undone_too_early() const noexcept { return has_write_ && sets_ == undone_; }

private:
    int sets_ = 0;
    int undone_ = 0;
    bool can_change_rows_ = false;
    bool has_write_ = false;
};

}  // namespace idempotency::libpqxx::detail
