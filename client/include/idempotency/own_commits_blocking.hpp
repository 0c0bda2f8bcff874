// Runs an own_commits::Exchange to its end on a blocking database driver, such as libpqxx.
#pragma once

#include <functional>
#include <future>
#include <list>
#include <mutex>

#include "idempotency/core/export.hpp"
#include "idempotency/own_commits.hpp"

namespace idempotency::own_commits {

/// Borrows a connection, and runs a statement on it in autocommit mode. Exchange::failed says which exceptions the
/// exchange expects.
/// @return the first row of the result
using RunQuery = std::function<Values(const Query&)>;

/// Runs the handler.
/// @return the result of Exchange::handled
using RunHandler = std::function<Next(const Handle&)>;

/// Drives an exchange to its response. Afterwards, call Exchange::finish and then Background::settle.
/// @param next the result of Exchange::start
[[nodiscard]] IDEMPOTENCY_EXPORT Respond run(Exchange& exchange, Next next, const RunQuery& run_query,
                                             const RunHandler& run_handler);

/// Closes the keys of requests that have responded while the database was gone. This class is thread-safe. The
/// destructor waits until each of those keys is closed, or has been tried for a minute.
class IDEMPOTENCY_EXPORT Background {
public:
    /// Starts a thread that closes the key if the exchange could not close it (see Exchange::is_unsettled), and does
    /// nothing otherwise. Such threads are few, because only a request that lost the database after its claim needs
    /// one.
    /// @param run_query is called from another thread
    void settle(Exchange exchange, const RunQuery& run_query);

private:
    std::mutex mutex_;
    std::list<std::future<void>> tasks_;
};

}  // namespace idempotency::own_commits
