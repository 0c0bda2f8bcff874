// Settings of the server that hold for a scope, as those of a function with a SET clause do.
// Used by begin, mark and cleanup.
#pragma once

#include <exception>

#include "pg/boundary.hpp"

namespace pg {

/// Puts the settings back at the end of the scope. If an exception leaves it, the server does that at the end of the
/// failed (sub)transaction.
class LocalSettings {
public:
    LocalSettings() noexcept : exceptions_(std::uncaught_exceptions()), level_(NewGUCNestLevel()) {}
    ~LocalSettings() {
        if (std::uncaught_exceptions() == exceptions_) {
            AtEOXact_GUC(true, level_);
        }
    }
    LocalSettings(const LocalSettings&) = delete;
    LocalSettings& operator=(const LocalSettings&) = delete;

    /// @throws ServerError
    void set(const char* name, const char* value) const {
        call(
            [&] { (void)set_config_option(name, value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false); });
    }

private:
    int exceptions_;
    int level_;
};

}  // namespace pg
