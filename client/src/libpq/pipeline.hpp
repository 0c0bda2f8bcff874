// Sends several statements at once and waits for all of their results: one round trip, in libpq's pipeline mode.
// Called by transactions, and by the pool for its settings.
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

/// libpq waits as long as it takes. That is the fast way.
constexpr TimePoint no_deadline = TimePoint::max();

/// Who wrote the text of a statement. A prepared statement keeps the types of its parameters and the values of literals such as 'now', so
/// the application's statements are prepared only if it asks for that.
enum class Author { library, application };

struct Statement {
    std::string sql;
    std::vector<Parameter> parameters;
    Format result = Format::text;
    Author author = Author::library;
};

/// @throws Error if no server would take the statement. Once it was sent, that would cost the connection.
void check_statement(const Statement& statement);

/// An application can stop reading after its last result, because PQexec would read the end of the reply. This reads that end, and leaves
/// any result that the application has not read.
void read_end_of_reply(PGconn* connection, TimePoint deadline);

/// @throws Error 55006 if the application is not done with a statement of its own
void check_connection_is_free(PGconn* connection, TimePoint deadline);

/// The server's reply to one pipeline.
struct Reply {
    enum class End {
        complete,  ///< the connection is ready for the next one
        lost,      ///< the connection broke
        late,      ///< the deadline passed first. Only closing the connection ends what it does
    };

    End end = End::lost;
    std::vector<Rows> results;   ///< of the statements before the first error
    std::optional<Error> error;  ///< the first one
    std::string last_command;    ///< COMMIT of a failed transaction says ROLLBACK
    bool has_committed = false;  ///< a COMMIT in it succeeded
    /// The error is about a statement that was prepared earlier, not about what it does. It works if it is sent again.
    bool is_outdated = false;
};

/// @throws Error if nothing was sent: 08006 the connection was lost before, 55006 the application is not done with a statement of its own
Reply run_pipeline(PGconn* connection, const std::vector<Statement>& statements, TimePoint deadline);

/// Drops the results that the application has not read, as PQexec does. libpqxx, for example, leaves the end of a COPY unread.
/// After the deadline the connection is still busy.
void skip_unread_results(PGconn* connection, TimePoint deadline);

/// Runs a statement without parameters, even if there are unread results.
/// @return the last result, or null after the deadline
ResultHandle run_command(PGconn* connection, const char* sql, TimePoint deadline);

}  // namespace idempotency
