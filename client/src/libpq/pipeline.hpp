// Sends several statements at once and waits for all of their results: one round trip, in libpq's pipeline mode.
#pragma once

#include <libpq-fe.h>

#include <chrono>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "idempotency/transaction.hpp"

namespace idempotency {

struct ClearResult {
    void operator()(PGresult* result) const noexcept { PQclear(result); }
};
using ResultHandle = std::unique_ptr<PGresult, ClearResult>;

using TimePoint = std::chrono::steady_clock::time_point;

/// Lets libpq wait as long as it takes, which is faster than watching a deadline.
constexpr TimePoint no_deadline = TimePoint::max();

/// Who wrote the text of a statement. A prepared statement keeps the types of its parameters and the values of literals
/// such as 'now', so the application's statements are prepared only if it asks for that.
enum class Author { library, application };

struct Statement {
    std::string sql;
    std::vector<Parameter> parameters;
    Format result = Format::text;
    Author author = Author::library;
    bool is_from_handler = false;  ///< it does the work of a keyed handler, so our timeout does not apply
};

/// Checks a statement before it is sent, because sending one that is too large would break the connection.
/// @throws Error if the statement has more than 65,535 parameters, is larger than 1 GB, or contains a NUL byte
void check_statement(const Statement& statement);

/// Waits for ReadyForQuery, the message that ends PostgreSQL's reply to a statement that the application sent through
/// libpq. An application can stop reading after the last result, but libpq counts the connection as busy until this
/// message is read. If the application has left a result unread too, the function returns without taking that result.
void read_end_of_reply(PGconn* connection, TimePoint deadline);

/// @throws Error 55006 if the application is not done with a statement of its own
void check_connection_is_free(PGconn* connection, TimePoint deadline);

/// PostgreSQL's reply to one pipeline.
struct Reply {
    enum class End {
        complete,  ///< the connection is ready for the next pipeline
        lost,      ///< the connection broke
        late,      ///< the deadline passed first, and only closing the connection stops the pipeline
    };

    End end = End::lost;
    std::vector<Rows> results;   ///< the results of the statements before the first error
    std::optional<Error> error;  ///< the first error
    std::string last_command;    ///< the last command tag, which is ROLLBACK for the COMMIT of a failed transaction
    bool has_committed = false;  ///< a COMMIT in the pipeline succeeded
    /// Whether the error only says that one of our prepared statements is outdated or gone. The statement then works if
    /// it is sent again.
    bool is_outdated = false;
    bool has_wrong_parameters = false;  ///< the error says that the parameters do not match their statement
};

/// @throws Error if nothing was sent: 08006 if the connection was already lost, and 55006 if the application is not
/// done with a statement of its own
Reply run_pipeline(PGconn* connection, const std::vector<Statement>& statements, TimePoint deadline);

/// Drops the results that the application has not read, as PQexec does. libpqxx, for example, leaves the end of a COPY
/// unread. If the deadline passes, the connection stays busy.
void skip_unread_results(PGconn* connection, TimePoint deadline);

/// Runs a statement without parameters, even if there are unread results.
/// @return the last result, or null after the deadline
ResultHandle run_command(PGconn* connection, const char* sql, TimePoint deadline);

[[nodiscard]] inline bool first_value_is(const ResultHandle& result, std::string_view value) {
    return PQntuples(result.get()) > 0 && PQgetvalue(result.get(), 0, 0) == value;
}

}  // namespace idempotency
