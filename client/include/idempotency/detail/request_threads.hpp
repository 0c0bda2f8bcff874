// Lets a plugin find the request that runs in its thread.
// Used by the driver for libpqxx. It is not part of the interface.
#pragma once

#include <map>
#include <mutex>
#include <thread>

#include "idempotency/core/export.hpp"

namespace idempotency::libpqxx::detail {

struct Scope;

/// The threads that are running a request of one Database. A shared library can have its own copy of the variable
/// current_scope, for example after dlopen, so it looks here for the copy that the request uses.
class IDEMPOTENCY_EXPORT RequestThreads {
public:
    /// Adds this thread until the end of a block.
    class Entry {
    public:
        /// @param variable the caller's copy of current_scope
        Entry(RequestThreads& threads, Scope*& variable);
        Entry(const Entry&) = delete;
        Entry& operator=(const Entry&) = delete;
        ~Entry();

    private:
        RequestThreads& threads_;
        /// For a nested request, the variable of the outer request, which the destructor restores.
        Scope* const* outer_ = nullptr;
    };

    /// The scope of the request that runs in this thread, or null outside of a handler.
    [[nodiscard]] Scope* scope_of_this_thread() const;

private:
    mutable std::mutex mutex_;
    std::map<std::thread::id, Scope* const*> variables_;
};

}  // namespace idempotency::libpqxx::detail
