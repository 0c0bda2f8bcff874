// Builds the SQL that reads the settings in libpqxx::Options::local_settings, whose SET LOCAL ends with a Work.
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
