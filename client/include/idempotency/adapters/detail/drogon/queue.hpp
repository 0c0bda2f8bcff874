// Our place in the queue for a connection of Drogon's pool.
//
// The pool serves all waiting transactions before any waiting statement. A key turns statements into transactions, so
// requests with keys could keep the statements of all other requests waiting for good. Therefore, while one of
// our transactions is waiting, the next one first sends an empty statement, and begins after that statement's turn.
#pragma once

#include <drogon/orm/DbClient.h>

#include <cstdint>
#include <exception>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <utility>

#include "statement.hpp"

namespace idempotency::on_drogon {

/// Knows for each pool whether a transaction of ours is waiting. Threads can share it.
/// It keeps only the last arrival, because a count would stay wrong after Drogon has dropped the callback of a lost
/// connection.
class Arrivals {
public:
    struct Ticket {
        const orm::DbClient* pool;
        std::uint64_t number;
        bool is_alone;  ///< the transaction that arrived before it has stopped waiting
    };

    [[nodiscard]] Ticket arrive(const orm::DbClient& pool) {
        const std::scoped_lock lock(mutex_);
        const bool is_alone = last_waiting_.insert_or_assign(&pool, ++count_).second;
        return {&pool, count_, is_alone};
    }

    void leave(const Ticket& ticket) {
        const std::scoped_lock lock(mutex_);
        const auto last = last_waiting_.find(ticket.pool);
        if (last != last_waiting_.end() && last->second == ticket.number) {
            last_waiting_.erase(last);
        }
    }

private:
    std::mutex mutex_;
    std::uint64_t count_ = 0;
    std::map<const orm::DbClient*, std::uint64_t> last_waiting_;
};

inline bool is_timeout(const std::exception_ptr& error) {
    try {
        std::rethrow_exception(error);
    } catch (const orm::TimeoutError&) {
        return true;
    } catch (...) {
        return false;
    }
}

/// As DbClient::newTransactionAsync, for a transaction that would not exist without a key.
/// @param then gets null after the timeout of the pool
inline void begin_in_turn(const orm::DbClientPtr& pool, std::function<void(const TransactionPtr&)> then) {
    // Each callback shares ownership of the arrivals, because the threads of a pool can outlive static objects.
    static const auto all_arrivals = std::make_shared<Arrivals>();
    const Arrivals::Ticket ticket = all_arrivals->arrive(*pool);
    // Share `then`, because Drogon copies its callbacks, and `then` can own the whole body of a response.
    const auto shared = std::make_shared<decltype(then)>(std::move(then));
    const auto served = [arrivals = all_arrivals, ticket, shared](const TransactionPtr& transaction) {
        arrivals->leave(ticket);
        (*shared)(transaction);
    };
    if (ticket.is_alone) {
        return pool->newTransactionAsync(served);
    }
    // Drogon calls this before it frees the connection of the empty statement, so the transaction gets that connection.
    const auto begin = [weak = std::weak_ptr(pool), served] {
        if (const orm::DbClientPtr own = weak.lock()) {
            own->newTransactionAsync(served);
        }
    };
    const auto on_rows = [begin](const orm::Result&) { begin(); };
    const auto on_error = [begin, served](const std::exception_ptr& error) {
        if (is_timeout(error)) {
            return served(nullptr);
        }
        begin();
    };
    Statement{.sql = "SELECT", .on_rows = on_rows, .on_error = on_error}.send_to(*pool);
}

}  // namespace idempotency::on_drogon
