// Changes settings of PostgreSQL for the rest of a transaction, or for a scope as the SET clause of a function does.
#pragma once

#include <exception>
#include <string>

#include "pg/boundary.hpp"

namespace pg {

/// Does what SET LOCAL does.
/// @throws ServerError
inline void set_local(const char* name, const char* value) {
    call([&] { (void)set_config_option(name, value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false); });
}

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

    /// Sets a search path that is the same for every caller, and finds only what is built in.
    /// @throws ServerError
    void fix_search_path() const { set("search_path", "pg_catalog, pg_temp"); }

private:
    int exceptions_;
    int level_;
};

/// Whether this session has called us with more than one search path, as with a schema for each tenant. PostgreSQL
/// plans a statement again whenever the path differs from that of its last run, so such a session gains from
/// LocalSettings::fix_search_path(). Any other session would only pay for it.
inline bool search_path_varies() {
    static const std::string first = namespace_search_path;
    static bool varies = false;
    varies = varies || first != namespace_search_path;
    return varies;
}

}  // namespace pg
