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

/// Notices a handler that relies on a plain SET to outlast its libpqxx::Work, which is a savepoint in a keyed request.
/// Work::commit undoes SET as well as SET LOCAL, because we cannot tell their values apart. If a handler runs SET,
/// Work::commit, a write and then RESET, the RESET shows that it expected the setting to apply to the write.
class PlainSetCheck {
public:
    void see_undo(std::string_view name) noexcept {
        ++undone_;
        can_change_rows_ |= !name.ends_with("timeout");
    }

    void see_set() noexcept { ++sets_; }
    void see_write() noexcept { has_write_ |= can_change_rows_; }

    /// Call it when the handler runs RESET. True means that Work::commit has already undone every SET, and that the
    /// handler has written since, although it still expected its setting to apply.
    [[nodiscard]] bool was_undone_too_early() const noexcept { return has_write_ && sets_ == undone_; }

private:
    int sets_ = 0;
    int undone_ = 0;
    bool can_change_rows_ = false;
    bool has_write_ = false;
};

}  // namespace idempotency::libpqxx::detail
