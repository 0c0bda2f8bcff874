// Builds the SQL that reads the settings named in libpqxx::Options::local_settings. In a keyed request, the handler's
// transaction (libpqxx::Work) is only a savepoint, so we have to restore these settings when it commits.
#include "idempotency/detail/local_settings.hpp"

#include <utility>

namespace idempotency::libpqxx::detail {

namespace {

std::string setting_literal(const std::string& name) {
    std::string literal = "E'";
    for (const char c : name) {
        literal.append(c == '\'' || c == '\\' ? 2 : 1, c);
    }
    return literal + '\'';
}

}  // namespace

LocalSettings::LocalSettings(std::vector<std::string> names) : names_(std::move(names)) {
    for (const std::string& name : names_) {
        columns_ += ", pg_catalog.current_setting(" + setting_literal(name) + ", true)";
    }
}

}  // namespace idempotency::libpqxx::detail
