// Splits an SQL text into tokens and statements, and tells their kind. It expects standard_conforming_strings to be on.
#include "sql_text.hpp"

#include <algorithm>
#include <cstddef>

#include "idempotency/detail/sql_text.hpp"

namespace idempotency::detail {
namespace {

char upper_case_of(char c) { return c >= 'a' && c <= 'z' ? static_cast<char>(c - 'a' + 'A') : c; }

bool is_keyword(std::string_view token, std::string_view keyword) {
    return std::ranges::equal(token, keyword, {}, upper_case_of);
}

bool begins_name(char c) {
    return c == '_' || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || static_cast<unsigned char>(c) >= 0x80;
}

bool continues_name(char c) { return begins_name(c) || (c >= '0' && c <= '9') || c == '$'; }

bool is_space(char c) { return c == ' ' || (c >= '\t' && c <= '\r'); }

void skip_spaces_and_comments(std::string_view& sql) {
    int comments = 0;  // the depth, because block comments can nest
    while (!sql.empty()) {
        if (sql.starts_with("/*") || (comments > 0 && sql.starts_with("*/"))) {
            comments += sql.starts_with("/*") ? 1 : -1;
            sql.remove_prefix(2);
        } else if (comments > 0 || is_space(sql.front())) {
            sql.remove_prefix(1);
        } else if (sql.starts_with("--")) {
            sql.remove_prefix(std::min(sql.find_first_of("\r\n"), sql.size()));
        } else {
            return;
        }
    }
}

/// @param sql begins with the quote
std::size_t size_of_quoted(std::string_view sql, bool has_escapes) {
    const char quote = sql.front();
    for (std::size_t at = 1; at < sql.size(); ++at) {
        const bool is_doubled = sql[at] == quote && at + 1 < sql.size() && sql[at + 1] == quote;
        if (is_doubled || (has_escapes && sql[at] == '\\')) {
            ++at;
        } else if (sql[at] == quote) {
            return at + 1;
        }
    }
    return sql.size();
}

/// @param sql begins with a dollar sign
std::size_t size_of_dollar_string(std::string_view sql) {
    const std::size_t second = sql.find('$', 1);
    const std::string_view name = sql.substr(1, second - 1);
    const bool is_name = name.empty() || (begins_name(name.front()) && std::ranges::all_of(name, continues_name));
    if (second == std::string_view::npos || !is_name) {
        return 1;  // a parameter such as $1
    }
    const std::string_view tag = sql.substr(0, second + 1);
    const std::size_t end = sql.find(tag, tag.size());
    return end == std::string_view::npos ? sql.size() : end + tag.size();
}

std::size_t size_of_token(std::string_view sql) {
    if (sql.starts_with("E'") || sql.starts_with("e'")) {
        return 1 + size_of_quoted(sql.substr(1), /*has_escapes=*/true);
    }
    if (sql.front() == '\'' || sql.front() == '"') {
        return size_of_quoted(sql, /*has_escapes=*/false);
    }
    if (sql.front() == '$') {
        return size_of_dollar_string(sql);
    }
    if (begins_name(sql.front())) {
        return std::ranges::find_if_not(sql, continues_name) - sql.begin();
    }
    return 1;
}

/// Removes a word, a string or one other character from the front, and returns it. The token is empty at the end.
std::string_view take_token(std::string_view& sql) {
    skip_spaces_and_comments(sql);
    const std::string_view token = sql.substr(0, sql.empty() ? 0 : size_of_token(sql));
    sql.remove_prefix(token.size());
    return token;
}

/// Removes a statement and its semicolon from the front.
std::string_view take_statement(std::string_view& sql) {
    skip_spaces_and_comments(sql);
    const char* const begin = sql.data();
    const bool may_have_body = is_keyword(sql.substr(0, std::string_view("CREATE").size()), "CREATE");
    int parentheses = 0;
    bool is_in_body = false;  // inside a function's body, between BEGIN ATOMIC and END
    std::string_view previous = sql.substr(0, 0);
    for (std::string_view token = take_token(sql); !token.empty(); token = take_token(sql)) {
        if (token == ";" && parentheses == 0 && !is_in_body) {
            break;
        }
        if (token == "(" || token == ")") {
            parentheses += token == "(" ? 1 : -1;
        } else if (is_keyword(token, "ATOMIC") && is_keyword(previous, "BEGIN")) {
            is_in_body = may_have_body && parentheses == 0;
        } else if (is_keyword(token, "END") && (previous == ";" || is_keyword(previous, "ATOMIC"))) {
            is_in_body = false;  // any other END belongs to a CASE
        }
        previous = token;
    }
    return {begin, previous.data() + previous.size()};
}

bool controls_transaction(std::string_view statement) {
    if (take_keyword(statement, "PREPARE")) {
        return take_keyword(statement, "TRANSACTION");
    }
    const std::string_view word = take_token(statement);
    constexpr std::string_view keywords[] = {"ABORT", "BEGIN", "COMMIT", "END", "ROLLBACK", "START"};
    return std::ranges::any_of(keywords, [word](std::string_view keyword) { return is_keyword(word, keyword); });
}

}  // namespace

std::vector<std::string_view> statements_in(std::string_view sql) {
    std::vector<std::string_view> statements;
    while (!sql.empty()) {
        if (const std::string_view statement = take_statement(sql); !statement.empty()) {
            statements.push_back(statement);
        }
    }
    return statements;
}

bool take_keyword(std::string_view& sql, std::string_view keyword) {
    std::string_view rest = sql;
    skip_spaces_and_comments(rest);
    // PostgreSQL ignores an empty statement.
    while (rest.starts_with(';')) {
        rest.remove_prefix(1);
        skip_spaces_and_comments(rest);
    }
    // Each statement is tested for a dozen keywords, so we read the whole token only if it begins with this keyword.
    if (!is_keyword(rest.substr(0, keyword.size()), keyword) || take_token(rest).size() != keyword.size()) {
        return false;
    }
    sql = rest;
    return true;
}

bool has_transaction_control(std::string_view sql) {
    return std::ranges::any_of(statements_in(sql), controls_transaction);
}

}  // namespace idempotency::detail

// --- The kind of a statement.

namespace idempotency {
namespace {

using detail::is_keyword;
using detail::take_keyword;
using detail::upper_case_of;

bool mentions(std::string_view sql, std::string_view name) {
    const auto matches = [](char given, char wanted) { return upper_case_of(given) == wanted; };
    return !std::ranges::search(sql, name, matches).empty();
}

/// Whether the SQL contains this name, in upper or lower case. The name must have an underscore, because we search for
/// that first: it has no case, so memchr finds it quickly.
bool mentions_function(std::string_view sql, std::string_view name) {
    const std::size_t offset = name.find('_');
    for (std::size_t at = sql.find('_', offset); at != std::string_view::npos; at = sql.find('_', at + 1)) {
        if (is_keyword(sql.substr(at - offset, name.size()), name)) {
            return true;
        }
    }
    return false;
}

}  // namespace

bool is_ordinary(std::string_view sql) {
    constexpr std::string_view keywords[] = {"SELECT", "INSERT", "UPDATE", "DELETE", "WITH"};
    detail::skip_spaces_and_comments(sql);
    const auto is_first = [sql](std::string_view word) { return is_keyword(sql.substr(0, word.size()), word); };
    return std::ranges::any_of(keywords, is_first) && !mentions_function(sql, "_ADVISORY_") &&
           !mentions_function(sql, "SET_CONFIG");
}

bool opens_transaction(std::string_view sql) { return take_keyword(sql, "BEGIN") || take_keyword(sql, "START"); }

bool commits_transaction(std::string_view sql) { return take_keyword(sql, "COMMIT") || take_keyword(sql, "END"); }

bool ends_transaction(std::string_view sql) {
    if (take_keyword(sql, "ROLLBACK")) {
        (void)(take_keyword(sql, "WORK") || take_keyword(sql, "TRANSACTION"));
        // ROLLBACK TO only returns to a savepoint.
        return !take_keyword(sql, "TO");
    }
    return commits_transaction(sql) || take_keyword(sql, "ABORT") ||
           (take_keyword(sql, "PREPARE") && take_keyword(sql, "TRANSACTION"));
}

bool only_ends_transaction(std::string_view sql) {
    return ends_transaction(sql) && detail::statements_in(sql).size() == 1;
}

bool sets_savepoint(std::string_view sql) { return take_keyword(sql, "SAVEPOINT"); }

bool takes_advisory_lock(std::string_view sql) { return mentions_function(sql, "_ADVISORY_LOCK"); }

bool releases_advisory_lock(std::string_view sql) { return mentions_function(sql, "PG_ADVISORY_UNLOCK"); }

bool may_set_role(std::string_view sql) {
    return (take_keyword(sql, "SET") || mentions_function(sql, "SET_CONFIG")) && mentions(sql, "ROLE");
}

bool may_set_read_only(std::string_view sql) {
    return (take_keyword(sql, "SET") || mentions_function(sql, "SET_CONFIG")) && mentions(sql, "ONLY");
}

bool sets_for_session(std::string_view sql, std::string_view name) {
    if (take_keyword(sql, "SET")) {
        (void)take_keyword(sql, "SESSION");
        return take_keyword(sql, name);
    }
    return take_keyword(sql, "RESET") && take_keyword(sql, name);
}

}  // namespace idempotency
