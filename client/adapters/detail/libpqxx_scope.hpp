// The handler or the step that runs in this thread. Database::borrow, Work and Context find their request through it.
#pragma once

#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "libpqxx_fate.hpp"
#include "libpqxx_own_commits_marker.hpp"
#include "libpqxx_session.hpp"

namespace idempotency::libpqxx {

class Context;

namespace detail {

struct Scope {
    const void* database;  ///< the state that a Database shares with its copies
    Context* context;
    std::shared_ptr<Session> session;  ///< null without a key, between steps, and with own commits
    bool is_between_steps;
    std::vector<std::shared_ptr<Fate>> fates;   ///< the handler's own fate, then one for each of its transactions
    std::shared_ptr<const Marker> marker = {};  ///< only with a key and own commits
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

/// The threads that run a request of one Database. A library can still have its own copy of current_scope, for example after dlopen.
/// It finds the copy that the request uses here.
class RequestThreads {
public:
    /// Adds this thread until the end of a block.
    class Entry {
    public:
        explicit Entry(RequestThreads& threads) : threads_(threads) {
            const std::scoped_lock lock(threads_.mutex_);
            outer_ = std::exchange(threads_.variables_[std::this_thread::get_id()], &current_scope);
        }
        Entry(const Entry&) = delete;
        Entry& operator=(const Entry&) = delete;
        ~Entry() {
            const std::scoped_lock lock(threads_.mutex_);
            const auto own = threads_.variables_.find(std::this_thread::get_id());
            if (outer_ != nullptr) {
                own->second = outer_;
            } else {
                threads_.variables_.erase(own);
            }
        }

    private:
        RequestThreads& threads_;
        Scope* const* outer_ = nullptr;  ///< of the request whose handler has started this one
    };

    /// Null outside of a handler.
    [[nodiscard]] Scope* scope_of_this_thread() const {
        const std::scoped_lock lock(mutex_);
        const auto own = variables_.find(std::this_thread::get_id());
        return own != variables_.end() ? *own->second : nullptr;
    }

private:
    mutable std::mutex mutex_;
    std::map<std::thread::id, Scope* const*> variables_;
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
