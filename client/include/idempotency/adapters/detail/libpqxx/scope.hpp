// The handler or the step that runs in this thread. Database::borrow, Work and Context find their request through it.
#pragma once

#include <memory>
#include <utility>
#include <vector>

#include "idempotency/detail/transaction_outcome.hpp"
#include "idempotency/detail/request_threads.hpp"
#include "own_commits_marker.hpp"
#include "session.hpp"

namespace idempotency::libpqxx {

class Context;

namespace detail {

struct Scope {
    const void* database;  ///< the state that a Database shares with its copies
    Context* context;
    std::shared_ptr<Session> session;  ///< null without a key, between steps, and with own commits
    bool is_between_steps;
    std::vector<std::shared_ptr<TransactionOutcome>>
        outcomes;                               ///< the handler's own outcome, then one for each of its transactions
    std::shared_ptr<const Marker> marker = {};  ///< only with a key and own commits
    bool has_lacked_connection = false;         ///< a pool had no connection for the handler

    /// Notes that a pool had no connection. The handler can hide that behind any response, but a retry may get a
    /// connection, so the response is not final.
    void note_missing_connection() {
        has_lacked_connection = true;
        if (marker) {
            marker->attempt().note_error("08001");
        }
    }
};

/// Shared libraries use the same variable as the program, even if they hide their symbols. Read it with find_scope().
[[gnu::visibility("default")]] inline thread_local Scope* current_scope = nullptr;

/// Makes a scope the current one until the end of a block.
class InScope {
public:
    explicit InScope(Scope* scope) noexcept : outer_(std::exchange(current_scope, scope)) {}
    InScope(const InScope&) = delete;
    InScope& operator=(const InScope&) = delete;
    ~InScope() { current_scope = outer_; }

private:
    Scope* outer_;
};

/// Database::borrow sets this in a library with its own copy of current_scope, since a Work knows no Database.
inline thread_local std::weak_ptr<const RequestThreads> threads_of_last_borrow;

/// The scope of this thread. Null outside of a handler.
inline Scope* find_scope() {
    if (current_scope != nullptr) {
        return current_scope;
    }
    const std::shared_ptr<const RequestThreads> threads = threads_of_last_borrow.lock();
    return threads ? threads->scope_of_this_thread() : nullptr;
}

}  // namespace detail
}  // namespace idempotency::libpqxx
