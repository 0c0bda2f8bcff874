// The first words of a statement, and the functions that it calls.
#include "sql_text.hpp"

#include <algorithm>

#include "idempotency/detail/sql_text.hpp"

namespace idempotency {
namespace {

using detail::take_keyword;

char upper_case_of(char c) { return c >= 'a' && c <= 'z' ? static_cast<char>(c - 'a' + 'A') : c; }

bool mentions(std::string_view sql, std::string_view name) {
    // Clang 14 cannot compile std::ranges::search of libstdc++.
    const auto matches = [](char given, char wanted) { return upper_case_of(given) == wanted; };
    return std::search(sql.begin(), sql.end(), name.begin(), name.end(), matches) != sql.end();
}

}  // namespace

bool opens_transaction(std::string_view sql) { return take_keyword(sql, "BEGIN") || take_keyword(sql, "START"); }

bool commits_transaction(std::string_view sql) { return take_keyword(sql, "COMMIT") || take_keyword(sql, "END"); }

bool ends_transaction(std::string_view sql) {
    if (take_keyword(sql, "ROLLBACK")) {
        (void)(take_keyword(sql, "WORK") || take_keyword(sql, "TRANSACTION"));
        return !take_keyword(sql, "TO");  // that is a savepoint
    }
    return commits_transaction(sql) || take_keyword(sql, "ABORT") ||
           (take_keyword(sql, "PREPARE") && take_keyword(sql, "TRANSACTION"));
}

bool only_ends_transaction(std::string_view sql) {
    return ends_transaction(sql) && detail::statements_in(sql).size() == 1;
}

bool sets_savepoint(std::string_view sql) { return take_keyword(sql, "SAVEPOINT"); }

bool takes_advisory_lock(std::string_view sql) { return mentions(sql, "_ADVISORY_LOCK"); }

bool releases_advisory_lock(std::string_view sql) { return mentions(sql, "PG_ADVISORY_UNLOCK"); }

bool may_set_role(std::string_view sql) {
    return (take_keyword(sql, "SET") || mentions(sql, "SET_CONFIG")) && mentions(sql, "ROLE");
}

bool sets_for_session(std::string_view sql, std::string_view name) {
    if (take_keyword(sql, "SET")) {
        (void)take_keyword(sql, "SESSION");
        return take_keyword(sql, name);
    }
    return take_keyword(sql, "RESET") && take_keyword(sql, name);
}

}  // namespace idempotency
