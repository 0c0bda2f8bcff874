// The transaction that a handler or a step gets, and the connection that it borrows.
#pragma once

#include <chrono>
#include <exception>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "idempotency/pool.hpp"
#include "idempotency/protocol.hpp"
#include "idempotency/transaction.hpp"
#include "transaction_state.hpp"

namespace idempotency {

/// Holds one Transaction object for all attempts. The Transaction outlives its connection, because a hook of on_commit
/// can have a reference to it. If a hook runs a statement, the Transaction borrows a connection again, and runs the
/// statement in autocommit mode.
class RequestTransaction {
public:
    explicit RequestTransaction(ConnectionSource& source);
    ~RequestTransaction() { give_back(); }
    RequestTransaction(const RequestTransaction&) = delete;
    RequestTransaction& operator=(const RequestTransaction&) = delete;

    /// Borrows a connection, and opens the transaction of an attempt.
    /// @throws Error 08001
    void begin(std::chrono::steady_clock::time_point deadline);

    /// Borrows nothing yet. The first use of the Transaction calls `open`, which has to call begin().
    void defer(std::function<void()> open);
    /// Throws the exception with which that function has failed, if it has.
    void rethrow_failed_begin() const;

    [[nodiscard]] bool has_begun() const noexcept { return borrowed_.has_value(); }
    [[nodiscard]] bool has_our_pool() const noexcept { return dynamic_cast<const Pool*>(&source_) != nullptr; }

    /// Rolls back unless the transaction has committed, and returns the connection to its source.
    void give_back() noexcept;

    [[nodiscard]] Transaction& get() noexcept { return transaction_; }

    /// Call it before the handler runs.
    /// @param holds_key whether a key is claimed. If the handler then ends the transaction, it cannot open another one.
    /// @param hooks the handler's hooks. The rollback of an inner transaction removes the hooks that were added in it.
    void enter_handler(bool holds_key, std::vector<std::function<void()>>& hooks);
    /// Records in `seen` what the handler did, after the handler has returned `status`. If the handler has succeeded,
    /// this also reverts its SET ROLE and SET TRANSACTION READ ONLY, so that we can store the response. If the handler
    /// has left a transaction of its own open, the request cannot commit.
    void leave_handler(const Operation& operation, int status, protocol::Seen& seen);

private:
    /// False for a nested request, which a handler has started by calling the stage on the same connection.
    [[nodiscard]] bool is_outermost() const noexcept;
    [[nodiscard]] unsigned activity() const noexcept;
    [[nodiscard]] pg_conn* borrow(std::chrono::steady_clock::time_point deadline);
    /// Gives the Transaction a connection when it is used without one.
    void connect();
    void replace_state(TransactionAccess::State state) noexcept;

    ConnectionSource& source_;
    std::optional<Loan> borrowed_;
    Transaction transaction_;
    std::function<void()> deferred_;
    std::exception_ptr failed_begin_;
    unsigned activity_before_ = 0;
};

}  // namespace idempotency
