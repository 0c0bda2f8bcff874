// The loop of own commits for a database driver that waits in its thread, such as libpqxx.
#pragma once

#include <functional>
#include <future>
#include <list>
#include <mutex>

#include "idempotency/core/export.hpp"
#include "idempotency/own_commits.hpp"

namespace idempotency::own_commits {

/// Runs a statement in autocommit mode on a connection that it borrows. Exchange::failed says which exceptions it expects.
/// @return its first row
using RunQuery = std::function<Values(const Query&)>;

/// Runs the handler.
/// @return the result of Exchange::handled
using RunHandler = std::function<Next(const Handle&)>;

/// Drives an exchange to its response. Call Exchange::finish next, and then Background::settle.
/// @param next the result of Exchange::start
[[nodiscard]] IDEMPOTENCY_EXPORT Respond run(Exchange& exchange, Next next, const RunQuery& run_query,
                                             const RunHandler& run_handler);

/// Closes the keys of requests that have responded while the database was gone. Threads can share it.
/// Its destructor waits until each of them is closed, or has been tried for a minute.
class IDEMPOTENCY_EXPORT Background {
public:
    /// Does nothing unless the exchange is unsettled. Only a request that has lost the database after its claim is, so threads are few.
    /// @param run_query is called from another thread
    void settle(Exchange exchange, const RunQuery& run_query);

private:
    std::mutex mutex_;
    std::list<std::future<void>> tasks_;
};

}  // namespace idempotency::own_commits
