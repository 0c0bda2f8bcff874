// Lets a plugin find the request that runs in its thread.
// Used by the driver for libpqxx. It is not part of the interface.
#pragma once

#include <map>
#include <mutex>
#include <thread>

#include "idempotency/core/export.hpp"

namespace idempotency::libpqxx::detail {

struct Scope;

/// The threads that run a request of one Database. A library can have its own copy of the variable current_scope, for example after dlopen.
/// It finds the copy that the request uses here.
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
        Scope* const* outer_ = nullptr;  ///< the variable of the request whose handler has started this one
    };

    /// Null outside of a handler.
    [[nodiscard]] Scope* scope_of_this_thread() const;

private:
    mutable std::mutex mutex_;
    std::map<std::thread::id, Scope* const*> variables_;
};

}  // namespace idempotency::libpqxx::detail
