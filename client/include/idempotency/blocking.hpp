// Runs a protocol::Exchange to its end on a blocking database driver, such as libpq or libpqxx.
#pragma once

#include <variant>

#include "idempotency/core/export.hpp"
#include "idempotency/protocol.hpp"

namespace idempotency::protocol {

/// Carries out the instructions of an Exchange. Each function but end() can throw, and Exchange::failed says which
/// exceptions the exchange expects.
class IDEMPOTENCY_EXPORT BlockingDriver {
public:
    virtual ~BlockingDriver() = default;

    /// Borrows a connection, and opens a transaction.
    virtual void begin() = 0;
    /// Rolls back any open transaction, and gives the connection back to its pool. It can be called at any time.
    virtual void end() noexcept = 0;
    /// Runs a statement in the open transaction, or queues it to be sent with the next one.
    virtual void command(Command command) = 0;
    /// Runs a statement after those that are queued, and also commits if Query::commits is set.
    /// @return the first row, or no values if the result has no row
    [[nodiscard]] virtual Values query(Query query) = 0;
    /// Sends the queued statements, and commits.
    /// @throws Error 25P02 if PostgreSQL replies with the tag ROLLBACK, as it does after a failed statement
    virtual void commit() = 0;
    /// Runs the handler.
    /// @return the result of Exchange::handled
    [[nodiscard]] virtual Next handle(Handle handle) = 0;
};

/// Drives an exchange to its end, after which the driver holds no connection. Afterwards, call Exchange::finish.
/// @param next the result of Exchange::start
[[nodiscard]] IDEMPOTENCY_EXPORT Respond run(Exchange& exchange, Next next, BlockingDriver& driver);

}  // namespace idempotency::protocol
