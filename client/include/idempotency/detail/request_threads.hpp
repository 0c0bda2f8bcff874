// Lets code in a shared library, such as one loaded with dlopen, find the request that runs in its thread.
// It is not part of the interface.
#pragma once

#include <map>
#include <mutex>
#include <thread>

#include "idempotency/core/export.hpp"

namespace idempotency::libpqxx::detail {

struct Scope;

/// Maps each thread that runs a request of one Database to its current_scope, the thread_local variable that points to
/// the request. A shared library can have a separate copy of that variable, for example after dlopen. Its copy is null,
/// so the shared library finds the request through this map.
class IDEMPOTENCY_EXPORT RequestThreads {
public:
    /// Registers the calling thread in a RequestThreads for as long as the Entry lives.
    class Entry {
    public:
        /// @param variable the thread_local current_scope that the caller sees. A shared library can have a separate
        /// current_scope, so the Entry stores the address of `variable` in `threads` for that library to find.
        Entry(RequestThreads& threads, Scope*& variable);
        Entry(const Entry&) = delete;
        Entry& operator=(const Entry&) = delete;
        ~Entry();

    private:
        RequestThreads& threads_;
        /// The address that `threads_` had for this thread before this Entry replaced it, which the destructor puts
        /// back. It is null unless this request is nested in another request.
        Scope* const* outer_ = nullptr;
    };

    /// The scope of the request that runs in this thread, or null outside of a handler.
    [[nodiscard]] Scope* scope_of_this_thread() const;

private:
    mutable std::mutex mutex_;
    std::map<std::thread::id, Scope* const*> variables_;
};

}  // namespace idempotency::libpqxx::detail
