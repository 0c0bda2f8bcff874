// Own commits: our own short transactions, and the mark on the key.
// Drogon can send only one statement at a time, and rolls a transaction back after any error. So this file does not try
// a mark and recover, as MarkSql::commit does. It asks the transaction first whether a mark can fail in it.
#pragma once

#include <drogon/HttpAppFramework.h>

#include <atomic>
#include <chrono>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <utility>
#include <variant>

#include "link.hpp"
#include "queue.hpp"
#include "run.hpp"
#include "idempotency/own_commits.hpp"

namespace idempotency::on_drogon {

/// Runs one of our statements in its own transaction, because in autocommit mode Drogon would report the row before the
/// commit.
class ShortTransaction {
public:
    using Outcome = std::variant<protocol::Values, Error>;
    using Then = std::function<void(const Outcome&)>;

    /// @param query must be safe to repeat
    /// @param limit how long to wait for a connection, or 0 for no limit
    /// @param then is called once, in any thread
    static void run(const orm::DbClientPtr& client, protocol::Query query, std::chrono::milliseconds limit, Then then) {
        const auto wait = std::make_shared<Wait>();
        wait->then = std::move(then);
        if (limit.count() > 0) {
            drogon::app().getLoop()->runAfter(limit, [weak = std::weak_ptr(wait)] {
                if (const auto own = weak.lock(); own && !own->has_ended.exchange(true)) {
                    std::exchange(own->then, nullptr)(no_connection());
                }
            });
        }
        begin_in_turn(client, [wait, own = std::move(query)](const TransactionPtr& transaction) mutable {
            if (wait->has_ended.exchange(true)) {
                return;
            }
            if (!transaction) {
                return std::exchange(wait->then, nullptr)(no_connection());
            }
            run_on(Link::of(transaction), statement_of(std::move(own)), std::exchange(wait->then, nullptr));
        });
    }

private:
    struct Wait {
        std::atomic<bool> has_ended = false;
        Then then;  ///< called by whoever sets has_ended first
    };

    static Error no_connection() { return {"08001", "the DbClient has no free connection"}; }

    static void run_on(const std::shared_ptr<Link>& link, Statement statement, const Then& then) {
        const auto row = std::make_shared<protocol::Values>();
        statement.on_rows = [row](const orm::Result& rows) { *row = first_row(rows); };
        link->run({"SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE"});
        link->run(std::move(statement));
        link->commit([link, row, then](const std::exception_ptr& error) {
            if (!error) {
                return then(std::move(*row));
            }
            const Error& failure = link->failure().value();
            // After a timeout the statement may have committed, as after a lost reply.
            then(failure.sqlstate() == Link::timed_out ? Error(Link::lost, failure.what()) : failure);
        });
    }
};

/// One connection beside each pool, which is opened when it is first needed. Threads can share it.
/// A handler can need a mark while it holds a connection. If the mark's connection came from the pool, handlers that
/// fill the pool would wait for each other.
class SpareConnections {
public:
    [[nodiscard]] orm::DbClientPtr beside(const orm::DbClient& pool) {
        const std::scoped_lock lock(mutex_);
        orm::DbClientPtr& client = clients_[pool.connectionInfo()];
        if (!client) {
            client = orm::DbClient::newPgClient(pool.connectionInfo(), 1);
        }
        return client;
    }

private:
    std::mutex mutex_;
    std::map<std::string, orm::DbClientPtr> clients_;
};

/// Runs the marks of one attempt one after the other. Threads can share it.
/// Above READ COMMITTED, a mark fails if a parallel transaction has just marked, and Drogon would then roll back the
/// handler's work. A mark that has waited for its turn sees that it is no longer needed.
class MarkQueue : public std::enable_shared_from_this<MarkQueue> {
public:
    /// @param mark is called in any thread, and calls its argument once, when it has ended
    /// @param then gets the result of the mark
    void run(std::function<void(const Done&)> mark, const Done& then) {
        const Done end = [self = shared_from_this(), then](const std::exception_ptr& error) {
            self->start_next();
            then(error);
        };
        std::unique_lock lock(mutex_);
        if (std::exchange(is_busy_, true)) {
            waiting_.emplace_back(std::bind_front(std::move(mark), end));
            return;
        }
        lock.unlock();
        mark(end);
    }

private:
    void start_next() {
        std::unique_lock lock(mutex_);
        is_busy_ = !waiting_.empty();
        if (is_busy_) {
            const std::function<void()> next = std::move(waiting_.front());
            waiting_.pop_front();
            lock.unlock();
            next();
        }
    }

    std::mutex mutex_;
    bool is_busy_ = false;
    std::deque<std::function<void()>> waiting_;
};

/// An attempt, and the ways to mark its key. Threads can share it, and so do its copies.
class Marker {
public:
    using RunBeside = std::function<void(protocol::Query, ShortTransaction::Then)>;

    /// @param run_beside runs a short transaction on the spare connection
    Marker(std::shared_ptr<own_commits::Attempt> attempt, RunBeside run_beside)
        : attempt_(std::move(attempt)), run_beside_(std::move(run_beside)) {}

    [[nodiscard]] own_commits::Attempt& attempt() const noexcept { return *attempt_; }

    /// Notes that a statement or a commit of the handler has failed. Drogon makes a duplicate and a deadlock look the
    /// same, so we assume that a retry may help.
    void note_error() const { attempt_->note_unknown_error(); }

    /// Commits the mark now, if the attempt needs one.
    /// @param then is called in any thread. After an error, the effect must not happen.
    void mark_first(const Done& then) const { queue_->run(std::bind_front(&Marker::mark_beside, *this), then); }

    /// Commits a transaction of the handler, together with the mark if PostgreSQL counts the transaction as a write.
    /// Call it in the link's event loop.
    /// @param has_effect marks the key even without a write
    /// @param then is called in that loop
    void commit(const std::shared_ptr<Link>& link, bool has_effect, const Done& then) const {
        const auto decide = [self = *this, link, has_effect, then](const orm::Result& state) {
            if (!has_effect && !state[0]["has_written"].as<bool>()) {
                return link->commit(then);
            }
            const auto mark = [self, link, has_effect, state, then](const orm::Result&) {
                if (state[0]["is_read_only"].as<bool>()) {
                    return self.commit_behind_mark(link, then);
                }
                const auto in_loop = [self, link, has_effect, state](const Done& end) {
                    link->loop().runInLoop([=] { self.commit_with_mark(link, has_effect, state[0], end); });
                };
                self.queue_->run(in_loop, then);
            };
            // Check deferred constraints before the mark, because they can fail, or wait for a parallel transaction of
            // the handler.
            link->run({.sql = "SET CONSTRAINTS ALL IMMEDIATE", .on_rows = mark, .on_error = then});
        };
        link->run({.sql = read_state, .on_rows = decide, .on_error = then});
    }

private:
    /// Asks whether the transaction has written, and what the mark has to allow for. With Citus, a write on a
    /// worker gives the transaction no id, but leaves a lock, except in a function with force_delegation. query_to_xml
    /// lets the text name a table that only Citus has.
    static constexpr const char* read_state = R"(
        SELECT CASE
            WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL THEN true
            WHEN pg_catalog.to_regclass('pg_catalog.pg_dist_object') IS NULL THEN false
            ELSE pg_catalog.query_to_xml($$
              SELECT FROM pg_catalog.pg_locks
              WHERE pid = pg_catalog.pg_backend_pid() AND mode = 'RowExclusiveLock'
              UNION ALL
              SELECT FROM pg_catalog.pg_dist_object WHERE force_delegation$$, false, true, '')::text <> ''
          END AS has_written,
          pg_catalog.current_setting('transaction_read_only') = 'on' AS is_read_only,
          pg_catalog.current_setting('transaction_isolation') = 'serializable' AS is_serializable,
          CASE WHEN CURRENT_USER <> SESSION_USER THEN CURRENT_USER END AS role)";

    /// Marks on the spare connection.
    void mark_beside(const Done& then) const {
        if (!attempt_->needs_mark()) {
            return then(nullptr);
        }
        run_beside_(attempt_->sql().mark, [self = *this, then](const ShortTransaction::Outcome& outcome) {
            const auto* const error = std::get_if<Error>(&outcome);
            if (error == nullptr) {
                self.attempt_->note_mark();
            } else if (self.attempt_->needs_mark()) {
                // The error does not matter if the response was stored meanwhile, or other work has marked the key.
                self.note_error();
                const std::string reason = error->what();
                return then(std::make_exception_ptr(orm::Failure("The idempotency key was not marked: " + reason)));
            }
            then(nullptr);
        });
    }

    /// Marks inside the handler's transaction, so that a commit that fails leaves no mark.
    /// @param state the row of read_state
    void commit_with_mark(const std::shared_ptr<Link>& link, bool has_effect, const orm::Row& state,
                          const Done& then) const {
        if (!attempt_->needs_mark()) {
            return link->commit(then);
        }
        const own_commits::MarkSql& sql = attempt_->sql();
        Statement mark = statement_of(has_effect ? sql.mark : sql.mark_if_written());
        const auto has_marked = std::make_shared<bool>(false);
        mark.on_rows = [has_marked](const orm::Result& rows) {
            *has_marked = first_row(rows) == protocol::Values{"t"};
        };
        // We have no SQLSTATE, but without serialization failures a refused mark means that the key is gone.
        if (!state["is_serializable"].as<bool>()) {
            mark.on_error = [attempt = attempt_, link](const std::exception_ptr&) {
                if (link->failure().value().sqlstate() == Link::unknown_error) {
                    attempt->note_error("IK008");
                }
            };
        }
        if (state["role"].isNull()) {
            link->run(std::move(mark));
        } else {  // the handler's role may have no access to our schema
            link->run({"SET LOCAL role TO DEFAULT"});
            link->run(std::move(mark));
            link->run({"SELECT pg_catalog.set_config('role', $1, true)", {state["role"].as<std::string>()}});
        }
        link->commit([attempt = attempt_, has_marked, then](const std::exception_ptr& error) {
            if (!error && *has_marked) {
                attempt->note_mark();
            }
            then(error);
        });
    }

    /// Marks on the spare connection, and then commits a read-only transaction. Such a transaction cannot call
    /// idempotency_mark, so even an earlier write to bookkeeping tables marks the key.
    void commit_behind_mark(const std::shared_ptr<Link>& link, const Done& then) const {
        mark_first([link, then](const std::exception_ptr& error) {
            link->loop().queueInLoop([link, then, error] {
                if (!error) {
                    return link->commit(then);
                }
                link->end();
                then(error);
            });
        });
    }

    std::shared_ptr<own_commits::Attempt> attempt_;
    RunBeside run_beside_;
    std::shared_ptr<MarkQueue> queue_ = std::make_shared<MarkQueue>();
};

}  // namespace idempotency::on_drogon
