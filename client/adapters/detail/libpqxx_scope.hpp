// The handler or the step that runs in this thread. Database::borrow, Work and Context find their request through it.
#pragma once

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "libpqxx_session.hpp"

namespace idempotency::libpqxx {

class Context;
class Database;

namespace detail {

/// The fate of a transaction of the handler. Its hooks ask for that.
enum class Fate { open, committed, rolled_back };

struct Scope {
    const Database* database;
    Context* context;
    const std::vector<std::string>* local_settings;
    std::shared_ptr<Session> session;  ///< null without a key, and between steps
    bool is_between_steps;
    std::vector<std::shared_ptr<Fate>> fates;  ///< that of the handler itself, then those of its transactions
};

inline thread_local Scope* current_scope = nullptr;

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

}  // namespace detail
}  // namespace idempotency::libpqxx
