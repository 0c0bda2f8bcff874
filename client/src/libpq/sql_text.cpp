// The first words of a statement, and the functions that it calls.
#include "sql_text.hpp"

#include <algorithm>

namespace idempotency {
namespace {

char upper_case_of(char c) { return c >= 'a' && c <= 'z' ? static_cast<char>(c - 'a' + 'A') : c; }

void skip_to_word(std::string_view& sql) {
    int comments = 0;  // they can contain others
    while (!sql.empty()) {
        if (sql.starts_with("/*") || (comments > 0 && sql.starts_with("*/"))) {
            comments += sql.starts_with("/*") ? 1 : -1;
            sql.remove_prefix(2);
        } else if (comments > 0 || std::string_view(" \t\r\n\f;").find(sql.front()) != std::string_view::npos) {
            sql.remove_prefix(1);
        } else if (sql.starts_with("--")) {
            sql.remove_prefix(std::min(sql.find_first_of("\r\n"), sql.size()));
        } else {
            return;
        }
    }
}

/// Removes a keyword from the front of a statement.
/// @return whether it was there
bool take(std::string_view& sql, std::string_view keyword) {
    skip_to_word(sql);
    const auto is_letter = [](char c) { return c == '_' || (upper_case_of(c) >= 'A' && upper_case_of(c) <= 'Z'); };
    const std::string_view word = sql.substr(0, std::ranges::find_if_not(sql, is_letter) - sql.begin());
    const bool is_there = std::ranges::equal(word, keyword, {}, upper_case_of);
    sql.remove_prefix(is_there ? word.size() : 0);
    return is_there;
}

bool mentions(std::string_view sql, std::string_view name) {
    // Clang 14 cannot compile std::ranges::search of libstdc++.
    const auto matches = [](char given, char wanted) { return upper_case_of(given) == wanted; };
    return std::search(sql.begin(), sql.end(), name.begin(), name.end(), matches) != sql.end();
}

}  // namespace

bool opens_transaction(std::string_view sql) { return take(sql, "BEGIN") || take(sql, "START"); }

bool commits_transaction(std::string_view sql) { return take(sql, "COMMIT") || take(sql, "END"); }

bool ends_transaction(std::string_view sql) {
    if (take(sql, "ROLLBACK")) {
        (void)(take(sql, "WORK") || take(sql, "TRANSACTION"));
        return !take(sql, "TO");  // that is a savepoint
    }
    return commits_transaction(sql) || take(sql, "ABORT") || (take(sql, "PREPARE") && take(sql, "TRANSACTION"));
}

bool sets_savepoint(std::string_view sql) { return take(sql, "SAVEPOINT"); }

bool takes_advisory_lock(std::string_view sql) { return mentions(sql, "_ADVISORY_LOCK"); }

bool releases_advisory_lock(std::string_view sql) { return mentions(sql, "PG_ADVISORY_UNLOCK"); }

bool may_set_role(std::string_view sql) {
    return (take(sql, "SET") || mentions(sql, "SET_CONFIG")) && mentions(sql, "ROLE");
}

bool sets_for_session(std::string_view sql, std::string_view name) {
    if (take(sql, "SET")) {
        (void)take(sql, "SESSION");
        return take(sql, name);
    }
    return take(sql, "RESET") && take(sql, name);
}

}  // namespace idempotency
