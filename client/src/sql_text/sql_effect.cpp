// Decides from a statement's text whether it can write, and whether PostgreSQL could tell us that it has written.
#include "idempotency/detail/sql_effect.hpp"

#include <algorithm>

#include "idempotency/detail/sql_text.hpp"

namespace idempotency::on_drogon {

Effect effect_of(const std::string& sql) {
    const auto begins_with = [&sql](std::string_view keyword) {
        std::string_view rest = sql;
        return detail::take_keyword(rest, keyword);
    };
    constexpr std::string_view settings[] = {"SET", "RESET", "SHOW"};
    constexpr std::string_view queries[] = {"SELECT", "INSERT", "UPDATE", "DELETE", "MERGE", "WITH", "VALUES", "TABLE"};
    if (detail::statements_in(sql).size() != 1 || calls(lower_case_of(sql), "pg_notify")) {
        return Effect::unknown;
    }
    if (std::ranges::any_of(settings, begins_with)) {
        return Effect::none;
    }
    return std::ranges::any_of(queries, begins_with) ? Effect::visible : Effect::unknown;
}

std::string lower_case_of(std::string text) {
    std::ranges::transform(text, text.begin(), [](char c) { return c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : c; });
    return text;
}

bool calls(std::string_view sql, std::string_view function) {
    constexpr std::string_view in_a_name = "abcdefghijklmnopqrstuvwxyz0123456789_";
    for (std::size_t at = sql.find(function); at != std::string_view::npos; at = sql.find(function, at + 1)) {
        const bool begins_here = at == 0 || !in_a_name.contains(sql[at - 1]);
        const std::size_t end = sql.find_first_not_of("\" \t\n\v\f\r", at + function.size());
        const std::string_view rest = sql.substr(std::min(end, sql.size()));
        if (begins_here && (rest.starts_with('(') || rest.starts_with("/*") || rest.starts_with("--"))) {
            return true;
        }
    }
    return false;
}

}  // namespace idempotency::on_drogon
