// Wraps the SQL of Operation::statement in a query that passes it the request, and reads its response.
#include "statement.hpp"

#include <algorithm>
#include <array>
#include <nlohmann/json.hpp>
#include <utility>

#include "http/response_checks.hpp"

namespace idempotency {
namespace {

/// The words of an SQL text, without its comments.
class SqlWords {
public:
    explicit SqlWords(std::string_view sql) : sql_(sql) {}

    /// Returns the next word, quoted text or single character, or an empty view at the end.
    std::string_view next() {
        skip_space_and_comments();
        const std::size_t begin = at_;
        if (at_ == sql_.size()) {
            return {};
        }
        if (is_letter(sql_[at_])) {
            at_ = end_of_word(at_);
            const bool has_escapes = at_ - begin == 1 && (sql_[begin] | 0x20) == 'e' && rest().starts_with('\'');
            return has_escapes ? quoted(begin, '\'', true) : sql_.substr(begin, at_ - begin);
        }
        if (sql_[at_] == '\'' || sql_[at_] == '"') {
            return quoted(begin, sql_[at_], false);
        }
        if (const std::size_t tag = size_of_dollar_tag(); tag > 0) {
            const std::size_t end = sql_.find(sql_.substr(at_, tag), at_ + tag);
            at_ = end == std::string_view::npos ? sql_.size() : end + tag;
        } else {
            ++at_;
        }
        return sql_.substr(begin, at_ - begin);
    }

private:
    static bool is_letter(char c) {
        return (c >= '0' && c <= '9') || ((c | 0x20) >= 'a' && (c | 0x20) <= 'z') || c == '_' ||
               static_cast<unsigned char>(c) >= 0x80;
    }

    [[nodiscard]] std::string_view rest() const { return sql_.substr(at_); }

    [[nodiscard]] std::size_t end_of_word(std::size_t at) const {
        return static_cast<std::size_t>(std::find_if_not(sql_.begin() + static_cast<std::ptrdiff_t>(at), sql_.end(),
                                                         [](char c) { return is_letter(c) || c == '$'; }) -
                                        sql_.begin());
    }

    void skip_space_and_comments() {
        for (;;) {
            at_ = std::min(sql_.find_first_not_of(" \t\r\n\f\v", at_), sql_.size());
            if (rest().starts_with("--")) {
                at_ = std::min(sql_.find('\n', at_), sql_.size());
            } else if (rest().starts_with("/*")) {
                skip_block_comment();
            } else {
                return;
            }
        }
    }

    /// Counts the depth, because block comments can nest in SQL.
    void skip_block_comment() {
        at_ += 2;
        for (int depth = 1; depth > 0 && at_ < sql_.size();) {
            const bool opens = rest().starts_with("/*");
            const bool closes = rest().starts_with("*/");
            depth += static_cast<int>(opens) - static_cast<int>(closes);
            at_ += opens || closes ? 2 : 1;
        }
    }

    /// Returns the text from `begin` up to and including the closing quote. A doubled quote needs no special case:
    /// 'it''s' is read as the two texts 'it' and 's', which cover the same characters.
    std::string_view quoted(std::size_t begin, char quote, bool has_escapes) {
        for (++at_; at_ < sql_.size() && sql_[at_] != quote; ++at_) {
            at_ += has_escapes && sql_[at_] == '\\' ? 1 : 0;
        }
        at_ = std::min(at_ + 1, sql_.size());
        return sql_.substr(begin, at_ - begin);
    }

    /// The size of the tag $$ or $name$ at this position, or 0 if there is none. $1 is a parameter, not a tag.
    [[nodiscard]] std::size_t size_of_dollar_tag() const {
        if (sql_[at_] != '$' || (at_ + 1 < sql_.size() && sql_[at_ + 1] >= '0' && sql_[at_ + 1] <= '9')) {
            return 0;
        }
        const std::size_t end =
            sql_.find_first_not_of("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_", at_ + 1);
        return end != std::string_view::npos && sql_[end] == '$' ? end + 1 - at_ : 0;
    }

    std::string_view sql_;
    std::size_t at_ = 0;
};

bool is_word(std::string_view word, std::string_view lower_case) {
    return std::ranges::equal(word, lower_case, {}, [](char c) { return static_cast<char>(c | 0x20); });
}

/// The application's statement, split into its WITH list and its main statement. with_request() wraps the statement in
/// a WITH query of its own, and merges the two lists, because PostgreSQL allows INSERT, UPDATE and DELETE only in a
/// top-level WITH.
struct Parts {
    std::string_view recursive;  ///< "RECURSIVE" if the statement begins with WITH RECURSIVE, or else empty
    std::string_view queries;    ///< the list behind WITH, or empty
    std::string_view last;       ///< the statement itself, without a semicolon or comment behind it
};

Parts parts_of(std::string_view sql) {
    const auto offset = [&](std::string_view word) { return static_cast<std::size_t>(word.data() - sql.data()); };
    constexpr std::array<std::string_view, 7> verbs{"select", "insert", "update", "delete", "merge", "values", "table"};
    SqlWords words(sql);
    Parts parts;
    std::string_view word = words.next();
    std::size_t begin = word.empty() ? 0 : offset(word);
    std::size_t end = begin;
    if (is_word(word, "with")) {
        std::size_t list = begin + word.size();
        int depth = 0;
        std::string_view before;
        for (word = words.next(); !word.empty(); before = word, word = words.next()) {
            if (before.empty() && is_word(word, "recursive")) {
                parts.recursive = word;
                list = offset(word) + word.size();
            }
            // The main statement begins at a keyword such as SELECT or INSERT that follows a closing parenthesis. A
            // WITH query can have such a keyword as its name, but a name never follows a closing parenthesis.
            if (depth == 0 && before == ")" &&
                std::ranges::any_of(verbs, [&](std::string_view verb) { return is_word(word, verb); })) {
                break;
            }
            depth += word == "(" ? 1 : word == ")" ? -1 : 0;
        }
        begin = word.empty() ? sql.size() : offset(word);
        parts.queries = sql.substr(list, begin - list);
    }
    for (; !word.empty(); word = words.next()) {
        end = word == ";" ? end : offset(word) + word.size();
    }
    parts.last = sql.substr(begin, std::max(begin, end) - begin);
    return parts;
}

/// The value that PostgreSQL quotes in a message such as: invalid input syntax for type integer: "x"
/// No field of an error has that value. The message can be translated, so we go only by its quotation marks.
std::string_view value_in(std::string_view message) {
    constexpr std::pair<std::string_view, std::string_view> marks[] = {
        {"\"", "\""}, {"»", "«"}, {"« ", " »"}, {"«", "»"}};
    if (const std::size_t colon = message.find(": \""); message.starts_with('"') && colon != std::string_view::npos) {
        message.remove_prefix(colon);  // in Japanese, the message begins with the quoted name of the type
    }
    for (; !message.empty(); message.remove_prefix(1)) {
        for (const auto& [opening, closing] : marks) {
            const std::size_t end = message.starts_with(opening) ? message.rfind(closing) : std::string_view::npos;
            if (end != std::string_view::npos && end >= opening.size()) {
                return message.substr(opening.size(), end - opening.size());
            }
        }
    }
    return {};
}

}  // namespace

std::string with_request(std::string_view statement, std::string_view then) {
    const Parts parts = parts_of(statement);
    std::string sql = "WITH ";
    sql.append(parts.recursive)
        .append(" request AS (SELECT $1::json AS body, $2::uuid AS principal_id, $3::text AS path), ");
    if (!parts.queries.empty()) {
        sql.append(parts.queries).append(", ");
    }
    // The column one_time_secret is optional. If the application's statement does not return it, the name resolves to
    // without.one_time_secret in the outer query, whose value is always false.
    sql.append("effect AS (")
        .append(parts.last)
        .append(
            "), response AS (SELECT result.* FROM (VALUES (false)) AS without (one_time_secret) LEFT JOIN LATERAL"
            " (SELECT status, body::text AS body, one_time_secret FROM effect) AS result ON true) ");
    return sql.append(then);
}

// The first word shows whether with_request() made the query, because every other Query that protocol::Exchange gives
// to a driver begins with SELECT.
bool is_made_with_request(std::string_view sql) { return sql.starts_with("WITH "); }

bool is_about(const http::Request& request, const Error& error) {
    // The messages for invalid bytes, and for a character that the database lacks, quote an encoding and no value.
    if (error.sqlstate() == "22P05" || (error.sqlstate() == "22021" && !is_text(request.body))) {
        return true;
    }
    // The errors for a text that is too long, or not a valid value of its type. All other errors of class 22, such as a
    // division by zero, come from a calculation.
    constexpr std::array<std::string_view, 6> unreadable{"22001", "22003", "22007", "22008", "22021", "22P02"};
    if (std::ranges::find(unreadable, error.sqlstate()) == unreadable.end()) {
        return false;
    }
    const std::string_view value = value_in(error.what());
    if (value.empty() || request.body.contains(value) || request.target.contains(value)) {
        return true;
    }
    // The request body may contain the rejected value with JSON escapes. So serialize the value and the body in the
    // same way, and search again.
    using nlohmann::json;
    constexpr auto replace = json::error_handler_t::replace;
    const std::string quoted = json(value).dump(-1, ' ', false, replace);
    const json document = json::parse(request.body, nullptr, false);
    return !document.is_discarded() &&
           document.dump(-1, ' ', false, replace).contains(std::string_view(quoted).substr(1, quoted.size() - 2));
}

}  // namespace idempotency
