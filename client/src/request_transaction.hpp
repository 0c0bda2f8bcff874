// The transaction that a handler or a step gets, and the connection that it borrows.
// Used by the stage.
#pragma once

#include <chrono>
#include <optional>
#include <string>

#include "idempotency/pool.hpp"
#include "idempotency/transaction.hpp"

namespace idempotency {

/// One Transaction object for all attempts. It outlives its connection, since a hook of on_commit can have a reference to it. If the hook uses
/// it, it borrows a connection again, and each statement commits by itself.
class RequestTransaction {
public:
    explicit RequestTransaction(ConnectionSource& source);
    ~RequestTransaction() { give_back(); }
    RequestTransaction(const RequestTransaction&) = delete;
    RequestTransaction& operator=(const RequestTransaction&) = delete;

    /// Borrows a connection, and opens the transaction of an attempt.
    /// @throws Error 08001
    void begin(std::chrono::steady_clock::time_point deadline);

    /// Rolls back unless it was committed, and returns the connection to its source.
    void give_back() noexcept;

    [[nodiscard]] Transaction& get() noexcept { return transaction_; }

    /// Call it once a key is claimed. If the handler ends the transaction after that, it cannot open another one.
    void hold_key() noexcept;

    /// Sets a savepoint in front of the handler.
    void mark_handler();
    /// Rolls back to that savepoint.
    void undo_handler();

    /// Call it before the handler runs.
    void enter_handler();
    /// Call it after the handler has returned. An inner transaction that is still open dooms the request.
    void leave_handler() noexcept;

    /// Whether anybody used the connection since enter_handler().
    [[nodiscard]] bool was_used() const noexcept { return activity() != activity_before_; }
    /// Whether the handler committed an inner transaction.
    [[nodiscard]] bool has_inner_commit() const noexcept;
    /// The SQLSTATE of the last error since enter_handler(), even if the handler rolled back to a savepoint. Empty if there was none.
    [[nodiscard]] const std::string& last_error() const noexcept;

private:
    [[nodiscard]] unsigned activity() const noexcept;
    [[nodiscard]] pg_conn* borrow(std::chrono::steady_clock::time_point deadline);

    ConnectionSource& source_;
    std::optional<Loan> loan_;
    Transaction transaction_;
    unsigned activity_before_ = 0;
};

}  // namespace idempotency
