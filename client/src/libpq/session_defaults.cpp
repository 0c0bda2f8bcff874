// Asks the server which settings nobody has chosen. Defaults in the login's parameters would be simpler, but would
// override a service file, the role and the database.
#include "session_defaults.hpp"

#include <chrono>
#include <string>
#include <string_view>

#include "connection_state.hpp"
#include "conninfo.hpp"
#include "pipeline.hpp"

namespace idempotency {
namespace {

constexpr std::chrono::milliseconds default_lock_timeout{5000};

/// @param setting its name, for the error
ResultHandle run_for_setting(PGconn* connection, const std::string& sql, const PoolOptions& options,
                             const std::string& setting, const std::string& hint) {
    ResultHandle result =
        run_command(connection, sql.c_str(), std::chrono::steady_clock::now() + options.acquire_timeout);
    if (PQresultStatus(result.get()) != PGRES_TUPLES_OK) {
        throw Error("08001", "could not set " + setting + ": " + message_of(connection), {}, hint);
    }
    return result;
}

void set_default_encoding(PGconn* connection, const PoolOptions& options) {
    const std::string_view encoding = pg_encoding_to_char(PQclientEncoding(connection));
    if (encoding == "UTF8" || has_connection_parameter(connection, "client_encoding")) {
        return;
    }
    // The source is "session" if a pooler has reset the encoding after another client. Poolers keep it for each client.
    run_for_setting(connection,
                    "SELECT pg_catalog.set_config(name, 'UTF8', false) FROM pg_catalog.pg_settings"
                    " WHERE name = 'client_encoding' AND source IN ('default', 'session')",
                    options, "client_encoding", "Add client_encoding to the connection string.");
}

/// Sets lock_timeout for the session, unless a pooler may share the session with other clients. Then each of our
/// transactions sets it. A pooler gives libpq a process id of its own, because it has to forward cancel requests.
void set_lock_timeout(PGconn* connection, const PoolOptions& options) {
    const bool is_chosen = options.lock_timeout != detail::unchosen_lock_timeout;
    const std::string timeout = std::to_string((is_chosen ? options.lock_timeout : default_lock_timeout).count());
    const std::string is_direct = options.transaction_pooler
                                      ? "false"
                                      : "pg_catalog.pg_backend_pid() = " + std::to_string(PQbackendPID(connection));
    const std::string sql = "SELECT is_direct, pg_catalog.set_config('lock_timeout', '" + timeout +
                            "', NOT is_direct) FROM (SELECT " + is_direct + " AS is_direct) AS backend" +
                            (is_chosen ? "" : " WHERE pg_catalog.current_setting('lock_timeout') = '0'");
    const ResultHandle result =
        run_for_setting(connection, sql, options, "lock_timeout", "Check PoolOptions::lock_timeout.");
    if (first_value_is(result, "f")) {
        state_of(connection).at_begin = "SET LOCAL lock_timeout = " + timeout;
    }
}

}  // namespace

void set_session_defaults(PGconn* connection, const PoolOptions& options) {
    set_default_encoding(connection, options);
    if (options.lock_timeout != PoolOptions::keep_lock_timeout) {
        set_lock_timeout(connection, options);
    }
}

}  // namespace idempotency
