// Looks parameters up, and tells a malformed connection string from a database that is unavailable.
#include "conninfo.hpp"

#include <libpq-fe.h>

#include <memory>
#include <new>
#include <string_view>

#include "idempotency/detail/usage_error.hpp"

namespace idempotency {
namespace {

constexpr const char* how_to_write_conninfo =
    "Write postgresql://user:password@host/database with %25 for %, %40 for @ and %2F for / in the password, or"
    " keyword='value' pairs with spaces between them. libpq's message is left out, because it can quote the password.";

bool has_any_of(std::string_view text, std::string_view characters) {
    return text.find_first_of(characters) != std::string_view::npos;
}

/// Whether a value seems to have swallowed its neighbour, which may be the password. For example, libpq finds the host
/// "ss@db" in postgresql://app:pa@ss@db, and the user "password=secret" in "user= password=secret".
bool looks_misread(std::string_view keyword, std::string_view value, bool is_uri) {
    if (keyword.ends_with("password") || keyword.starts_with("oauth_") || keyword == "options") {
        return false;  // these can contain anything
    }
    if (keyword == "port") {
        return value.find_first_not_of("0123456789, ") != std::string_view::npos;
    }
    const bool has_stray_at = is_uri && (keyword == "host" || keyword == "dbname") && has_any_of(value, "@");
    return has_stray_at || has_any_of(value, "=") || value.contains("://");
}

enum class Syntax { plausible, suspicious, malformed };

Syntax syntax_of(const std::string& conninfo) {
    const bool is_uri = conninfo.starts_with("postgresql://") || conninfo.starts_with("postgres://");
    if (!is_uri && !has_any_of(conninfo, "=")) {
        // libpq takes this for the name of a database, even if it is a URI with another scheme.
        return has_any_of(conninfo, ":@") ? Syntax::suspicious : Syntax::plausible;
    }
    const std::unique_ptr<PQconninfoOption, decltype(&PQconninfoFree)> options(
        PQconninfoParse(conninfo.c_str(), nullptr), PQconninfoFree);
    if (!options) {
        return Syntax::malformed;
    }
    for (const PQconninfoOption* option = options.get(); option->keyword != nullptr; ++option) {
        if (option->val != nullptr && looks_misread(option->keyword, option->val, is_uri)) {
            return Syntax::suspicious;
        }
    }
    return Syntax::plausible;
}

}  // namespace

bool has_connection_parameter(PGconn* connection, std::string_view keyword) {
    const std::unique_ptr<PQconninfoOption, decltype(&PQconninfoFree)> given(PQconninfo(connection), PQconninfoFree);
    if (!given) {
        throw std::bad_alloc();
    }
    for (const PQconninfoOption* parameter = given.get(); parameter->keyword != nullptr; ++parameter) {
        if (parameter->keyword == keyword) {
            return parameter->val != nullptr;
        }
    }
    return false;
}

void throw_connection_failure(const std::string& conninfo, const std::string& reason) {
    // The advice is in the message and not in the hint, because most programs print only what().
    const std::string advice = how_to_write_conninfo;
    const Syntax syntax = syntax_of(conninfo);
    if (syntax == Syntax::malformed) {
        throw detail::UsageError("08001", "the connection string is malformed, or has an unknown keyword. " + advice);
    }
    if (syntax == Syntax::suspicious) {  // the string may be right and the database down, so a retry can help
        throw Error("08001", "could not connect, and the connection string looks malformed. " + advice);
    }
    throw Error("08001", "could not connect: " + reason);
}

}  // namespace idempotency
