// One transaction on a connection of Drogon's pool, which answers every statement, even if the connection is lost.
// Before 1.9.14, Drogon drops the SQLSTATE of an error. This file asks for the state of the connection, and never reads
// a message.
#pragma once

#include <drogon/orm/DbClient.h>
#include <trantor/net/EventLoop.h>

#include <atomic>
#include <deque>
#include <exception>
#include <functional>
#include <memory>
#include <optional>
#include <utility>

#include "statement.hpp"
#include "idempotency/error.hpp"

namespace idempotency::on_drogon {

/// Create and use a Link in the event loop of its connection, and call commit() or end() there.
class Link : public std::enable_shared_from_this<Link> {
public:
    static constexpr const char* lost = "08006";
    static constexpr const char* timed_out = "57014";
    static constexpr const char* unknown_error = "XX000";

    [[nodiscard]] static std::shared_ptr<Link> of(TransactionPtr transaction) {
        const std::shared_ptr<Link> link(new Link(std::move(transaction)));
        link->watch();
        return link;
    }

    [[nodiscard]] trantor::EventLoop& loop() const noexcept { return *loop_; }

    /// Why the transaction cannot go on. Drogon rolls all of it back after any error.
    [[nodiscard]] const std::optional<Error>& failure() const noexcept { return failure_; }

    /// The time at which a statement failed. It can take two more seconds to learn why. Any thread can call this.
    [[nodiscard]] std::optional<protocol::Clock::time_point> error_time() const noexcept {
        const protocol::Clock::time_point time = error_time_;
        return time != never ? std::optional(time) : std::nullopt;
    }

    /// Runs a statement after those before it.
    void run(Statement statement) {
        if (failure_) {
            return statement.on_error(rolled_back());
        }
        waiting_.push_back(std::move(statement));
        if (waiting_.size() == 1) {
            send_first();
        }
    }

    /// Commits after the statements before it, and returns the connection.
    /// @param then gets the first error, or null
    void commit(const std::function<void(const std::exception_ptr&)>& then) {
        const auto on_rows = [this, then](const orm::Result&) {
            end();
            then(nullptr);
        };
        const auto on_error = [this, then](const std::exception_ptr&) { then(error_); };
        // We send COMMIT ourselves, because Drogon's commit does not tell a lost reply from an error. AND CHAIN leaves
        // an empty transaction for Drogon to end.
        run({"COMMIT AND CHAIN", {}, on_rows, on_error});
    }

    /// Rolls back what is open, and returns the connection.
    void end() { fail("25P01", "the transaction of the request has ended"); }

private:
    static constexpr protocol::Clock::time_point never = protocol::Clock::time_point::max();

    explicit Link(TransactionPtr transaction) : transaction_(std::move(transaction)) {}

    /// Polls the connection until end(), because Drogon forgets a queued statement when the connection is lost.
    void watch() {
        constexpr double seconds = 0.05;
        watch_ = loop_->runEvery(seconds, [self = shared_from_this()] {
            if (self->transaction_ && !self->transaction_->hasAvailableConnections()) {
                self->fail(lost, "the connection to the database was lost");
            }
        });
    }

    /// Wraps a member function as a callback that owns nothing, because Drogon never frees the callbacks of a lost
    /// connection.
    template <typename Argument>
    std::function<void(const Argument&)> callback(void (Link::*function)(const Argument&)) {
        return [weak = weak_from_this(), function](const Argument& argument) {
            if (const auto self = weak.lock(); self && !self->failure_) {
                (*self.*function)(argument);
            }
        };
    }

    void send_first() {
        Statement& first = waiting_.front();
        Statement{std::move(first.sql), std::move(first.values), callback(&Link::got_rows), callback(&Link::got_error)}
            .send_to(*transaction_);
    }

    void got_rows(const orm::Result& rows) {
        const Statement done = std::move(waiting_.front());
        waiting_.pop_front();
        if (!waiting_.empty()) {
            send_first();
        }
        done.on_rows(rows);
    }

    void got_error(const std::exception_ptr& error) {
        error_ = error;
        error_time_ = protocol::Clock::now();
        try {
            std::rethrow_exception(error);
        } catch (const orm::TimeoutError&) {
            fail(timed_out, "the timeout of the DbClient was reached");
        } catch (const orm::TransactionRollback&) {
            fail(lost, "BEGIN has failed");  // after any other error, we send no statement
        } catch (...) {
            // Drogon refuses this statement as soon as its ROLLBACK has a reply. If none comes, watch() sees why.
            Statement{.sql = "SELECT", .on_error = callback(&Link::got_rollback)}.send_to(*transaction_);
            give_up_on_rollback();
        }
    }

    /// Counts the connection as lost if ROLLBACK gets no reply, because Drogon never notices when PostgreSQL ends a
    /// session during a statement. The guess is safe on a slow server too: this transaction gets no further statement,
    /// and the next transaction asks for the key again.
    void give_up_on_rollback() {
        constexpr double seconds = 2;
        loop_->runAfter(seconds, [weak = weak_from_this()] {
            if (const auto self = weak.lock()) {
                self->fail(lost, "the database has not replied to ROLLBACK");
            }
        });
    }

    void got_rollback(const std::exception_ptr&) {
        // Drogon marks a connection as lost only after its callbacks.
        loop_->queueInLoop([self = shared_from_this()] {
            if (self->transaction_ && self->transaction_->hasAvailableConnections()) {
                self->fail(unknown_error, "a statement has failed, and Drogon has logged the reason");
            }
        });
    }

    void fail(const char* sqlstate, const char* message) {
        if (failure_) {
            return;
        }
        failure_.emplace(sqlstate, message);
        loop_->invalidateTimer(watch_);
        std::exchange(transaction_, nullptr)->rollback();  // else Drogon would commit it
        if (!error_) {
            error_ = std::make_exception_ptr(orm::BrokenConnection(message));
        }
        std::exception_ptr error = error_;
        for (const Statement& statement : std::exchange(waiting_, {})) {
            statement.on_error(std::exchange(error, rolled_back()));
        }
    }

    trantor::EventLoop* const loop_ = trantor::EventLoop::getEventLoopOfCurrentThread();
    TransactionPtr transaction_;  ///< null after a failure or end()
    trantor::TimerId watch_ = trantor::InvalidTimerId;
    std::deque<Statement> waiting_;  ///< the first statement is running
    std::exception_ptr error_;       ///< the first error, as Drogon has reported it
    std::atomic<protocol::Clock::time_point> error_time_ = never;
    std::optional<Error> failure_;
};

}  // namespace idempotency::on_drogon
