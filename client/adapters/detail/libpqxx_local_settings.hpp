// The settings whose SET LOCAL ends with a transaction of the handler.
#pragma once

#include <string>
#include <utility>
#include <vector>

namespace idempotency::libpqxx::detail {

class LocalSettings {
public:
    explicit LocalSettings(std::vector<std::string> names) : names_(std::move(names)) {
        for (const std::string& name : names_) {
            columns_ += ", pg_catalog.current_setting(" + literal_of(name) + ", true)";
        }
    }

    [[nodiscard]] const std::vector<std::string>& names() const noexcept { return names_; }

    /// SQL for their values, each one behind a comma.
    [[nodiscard]] const std::string& columns() const noexcept { return columns_; }

private:
    static std::string literal_of(const std::string& name) {
        std::string literal = "E'";
        for (const char c : name) {
            literal.append(c == '\'' || c == '\\' ? 2 : 1, c);
        }
        return literal + '\'';
    }

    std::vector<std::string> names_;
    std::string columns_;
};

}  // namespace idempotency::libpqxx::detail
