// Own commits: watches one run of the handler through its DbClient and its Transactions, until a mark has committed.
#pragma once

#include <drogon/HttpAppFramework.h>

#include <functional>
#include <memory>
#include <utility>
#include <vector>

#include "client.hpp"
#include "own_commits_marker.hpp"
#include "queue.hpp"
#include "run.hpp"
#include "idempotency/detail/sql_effect.hpp"

namespace idempotency::on_drogon {

class Watch final : public Run, public std::enable_shared_from_this<Watch> {
public:
    using Leave = std::function<void()>;

    Watch(orm::DbClientPtr pool, const std::shared_ptr<own_commits::Exchange>& exchange, Marker marker,
          OnReturn on_return)
        : Run(std::move(pool), exchange, std::move(on_return)), marker_(std::move(marker)) {}

    [[nodiscard]] orm::DbClientPtr client() override;

    void mark_effect(const Done& then) override {
        admit([marker = marker_, then](const Leave& leave) {
            marker.mark_first([then, leave](const std::exception_ptr& error) {
                then(error);
                leave();
            });
        });
    }

    [[nodiscard]] const Marker& marker() const noexcept { return marker_; }

    /// Starts work before the key is closed or else afterwards, because a mark during the close could fail.
    /// @param work calls its argument once, when it has ended
    void admit(std::function<void(const Leave&)> work) {
        if (enter()) {
            return work([self = shared_from_this()] { self->leave(); });
        }
        after_end([late = std::move(work)](bool) { late([] {}); });
    }

    /// Marks the key and sends the response if work is still open two seconds after respond(). A transaction can stay
    /// open for long, or until its stream is sent, and after a mark its commit no longer matters.
    void limit_the_wait() {
        constexpr double seconds = 2;
        drogon::app().getLoop()->runAfter(seconds, [weak = weak_from_this()] {
            if (const auto self = weak.lock(); self && self->enter()) {
                self->mark_and_return();
            }
        });
    }

private:
    void mark_and_return() {
        marker_.mark_first([self = shared_from_this()](const std::exception_ptr& error) {
            if (error) {
                self->marker_.attempt().note_unmarked_write();
            }
            self->return_now();
        });
    }

    const Marker marker_;
};

/// A real transaction of the handler. Like Drogon's own, it commits when its last owner is gone, and each of its
/// pending statements is an owner.
class WatchedTransaction final : public TransactionFacade, public std::enable_shared_from_this<WatchedTransaction> {
public:
    /// Call the constructor in the event loop of the transaction's connection.
    WatchedTransaction(TransactionPtr real, Marker marker, Watch::Leave leave)
        : TransactionFacade(*real), real_(std::move(real)), marker_(std::move(marker)), leave_(std::move(leave)) {}
    WatchedTransaction(const WatchedTransaction&) = delete;
    WatchedTransaction& operator=(const WatchedTransaction&) = delete;

    ~WatchedTransaction() override {
        if (is_rolled_back_) {
            return;
        }
        const auto report = [marker = marker_, then = std::move(on_commit_), leave = leave_](bool has_committed) {
            if (!has_committed) {
                marker.note_error();
            }
            if (then) {
                then(has_committed);
            }
            leave();
        };
        if (!marker_.attempt().needs_mark()) {
            real_->setCommitCallback(report);
            return;
        }
        loop_.queueInLoop([marker = marker_, real = std::move(real_), has_effect = has_effect_, report] {
            marker.commit(Link::of(real), has_effect, [report](const std::exception_ptr& error) { report(!error); });
        });
    }

    void rollback() override {
        in_order([this] { roll_back(); });
    }

    void setCommitCallback(const std::function<void(bool)>& on_commit) override { on_commit_ = on_commit; }
    void setTimeout(double seconds) override { real_->setTimeout(seconds); }
    bool hasAvailableConnections() const noexcept override { return real_->hasAvailableConnections(); }

private:
    void begin(const TakeTransaction& then) override { then(shared_from_this()); }

    void run(Statement statement) override {
        // After an error, Drogon rolls back, and does not call the commit callback.
        statement.on_error = [self = shared_from_this(), then = std::move(statement.on_error)](const auto& error) {
            self->marker_.note_error();
            self->roll_back();
            then(error);
        };
        in_order([this, own = std::move(statement)]() mutable { send(std::move(own)); });
    }

    void send(Statement statement) {
        if (is_rolled_back_) {
            return statement.on_error(rolled_back());
        }
        if (detail::has_transaction_control(statement.sql)) {
            return send_behind_mark(std::move(statement));
        }
        has_effect_ |= effect_of(statement.sql) == Effect::unknown;
        std::move(statement).send_to(*real_);
    }

    void send_behind_mark(Statement statement) {
        is_marking_ = true;
        marker_.mark_first([self = shared_from_this(), own = std::move(statement)](const std::exception_ptr& error) {
            self->loop_.queueInLoop([self, first = own, error]() mutable {
                if (error) {
                    first.on_error(error);
                } else {
                    std::move(first).send_to(*self->real_);
                }
                self->is_marking_ = false;
                for (auto& action : std::exchange(self->held_, {})) {
                    self->in_order(std::move(action));
                }
            });
        });
    }

    /// Calls a function in the event loop of the connection, after the functions that were passed before it.
    void in_order(std::function<void()> action) {
        loop_.runInLoop([self = shared_from_this(), call = std::move(action)]() mutable {
            if (self->is_marking_) {
                return self->held_.push_back(std::move(call));
            }
            call();
        });
    }

    void roll_back() {
        if (!std::exchange(is_rolled_back_, true)) {
            real_->rollback();
            leave_();
        }
    }

    trantor::EventLoop& loop_ = *trantor::EventLoop::getEventLoopOfCurrentThread();
    TransactionPtr real_;
    const Marker marker_;
    const Watch::Leave leave_;
    std::function<void(bool)> on_commit_;

    // These members change only in loop_.
    bool is_rolled_back_ = false;
    bool has_effect_ = false;  ///< an effect that PostgreSQL may not count as a write
    bool is_marking_ = false;
    std::vector<std::function<void()>> held_;  ///< the calls that wait while is_marking_ is set
};

/// Takes the place of the application's client, and passes everything on to it.
class WatchedClient final : public ClientFacade {
public:
    explicit WatchedClient(std::shared_ptr<Watch> watch) : ClientFacade(*watch->pool()), watch_(std::move(watch)) {}

    void setTimeout(double seconds) override { watch_->pool()->setTimeout(seconds); }
    [[nodiscard]] bool hasAvailableConnections() const noexcept override {
        return watch_->pool()->hasAvailableConnections();
    }

private:
    void begin(const TakeTransaction& then) override {
        if (!watch_->marker().attempt().needs_mark()) {
            return watch_->pool()->newTransactionAsync(then);
        }
        watch_->admit([watch = watch_, then](const Watch::Leave& leave) {
            watch->pool()->newTransactionAsync([marker = watch->marker(), then, leave](const TransactionPtr& real) {
                if (real) {
                    return then(std::make_shared<WatchedTransaction>(real, marker, leave));
                }
                marker.note_error();
                then(nullptr);
                leave();
            });
        });
    }

    void run(Statement statement) override {
        if (!watch_->marker().attempt().needs_mark()) {
            return std::move(statement).send_to(*watch_->pool());
        }
        statement.on_error = [marker = watch_->marker(), then = std::move(statement.on_error)](const auto& error) {
            marker.note_error();
            then(error);
        };
        watch_->admit([watch = watch_, own = std::move(statement)](const Watch::Leave& leave) {
            send(*watch, followed_by(own, leave));
        });
    }

    static void send(const Watch& watch, Statement statement) {
        const Effect effect = watch.marker().attempt().needs_mark() ? effect_of(statement.sql) : Effect::none;
        if (effect == Effect::none) {
            return std::move(statement).send_to(*watch.pool());
        }
        if (effect == Effect::visible) {
            return send_in_transaction(watch, std::move(statement));
        }
        watch.marker().mark_first([pool = watch.pool(), own = std::move(statement)](const auto& error) mutable {
            if (error) {
                return own.on_error(error);
            }
            std::move(own).send_to(*pool);
        });
    }

    /// Runs a statement in a transaction, so that it can commit with the mark. The handler gets the rows after the
    /// commit.
    static void send_in_transaction(const Watch& watch, Statement statement) {
        begin_in_turn(watch.pool(), [marker = watch.marker(),
                                     own = std::move(statement)](const TransactionPtr& transaction) mutable {
            if (!transaction) {
                return own.on_error(std::make_exception_ptr(no_connection()));
            }
            const auto link = Link::of(transaction);
            own.on_rows = [marker, link, on_rows = own.on_rows, on_error = own.on_error](const orm::Result& rows) {
                marker.commit(link, false, [rows, on_rows, on_error](const std::exception_ptr& error) {
                    if (error) {
                        return on_error(error);
                    }
                    on_rows(rows);
                });
            };
            link->run(std::move(own));
        });
    }

    const std::shared_ptr<Watch> watch_;
};

inline orm::DbClientPtr Watch::client() {
    return marker_.attempt().needs_mark() ? std::make_shared<WatchedClient>(shared_from_this()) : pool();
}

}  // namespace idempotency::on_drogon
