// Changes settings of PostgreSQL for the length of a scope, as the SET clause of a function does.
// Used by begin.cpp, key_table.cpp, mark.cpp and cleanup.cpp.
#pragma once

#include <exception>

#include "pg/boundary.hpp"

namespace pg {

/// At the end of the scope, restores the settings that set() has changed. If an exception leaves the scope, PostgreSQL
/// restores them when it aborts the (sub)transaction.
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
