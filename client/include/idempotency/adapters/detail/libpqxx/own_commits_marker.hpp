// Own commits: marks a key apart from the transactions of its handler.
#pragma once

#include <libpq-fe.h>

#include <memory>
#include <mutex>
#include <string>
#include <utility>

#include "idempotency/own_commits.hpp"
#include "libpq.hpp"

namespace idempotency::libpqxx::detail {

/// A connection beside the pool, which is opened when it is first needed. Threads can share it.
/// A handler can need a mark while it holds a connection. If the mark's connection came from the pool, four such
/// handlers on a pool of four would wait for each other forever.
class SpareConnection {
public:
    /// Runs statements that can be repeated, in a transaction of their own.
    /// @throws Error
    void run(const std::string& conninfo, const std::string& message, std::chrono::milliseconds timeout) {
        const std::scoped_lock lock(mutex_);
        if (conninfo == conninfo_) {
            try {
                send(message, timeout);
                return;
            } catch (const Error&) {
                if (!is_lost(connection_.get())) {  // otherwise it was stale, silent or read-only, so reconnect
                    throw;
                }
            }
        }
        connect(conninfo);
        send(message, timeout);
    }

private:
    void connect(const std::string& conninfo) {
        connection_.reset(PQconnectdb(conninfo.c_str()));
        conninfo_ = conninfo;
        if (is_lost(connection_.get())) {
            throw Error("08001", PQerrorMessage(connection_.get()));
        }
    }

    void send(const std::string& message, std::chrono::milliseconds timeout) {
        discarding_if_read_only(connection_.get(), [&] { execute_text(connection_.get(), message.c_str(), timeout); });
    }

    std::mutex mutex_;
    std::string conninfo_;
    std::unique_ptr<PGconn, decltype(&PQfinish)> connection_{nullptr, PQfinish};
};

/// An attempt, and the way to mark its key first. Threads can share it.
class Marker {
public:
    /// How long a mark waits for the lock on its key.
    enum class Wait { as_usual, briefly };

    /// @param conninfo the connection string of the connection that has claimed the key
    Marker(std::shared_ptr<own_commits::Attempt> attempt, std::shared_ptr<SpareConnection> spare, std::string conninfo,
           std::chrono::milliseconds timeout)
        : attempt_(std::move(attempt)), spare_(std::move(spare)), conninfo_(std::move(conninfo)), timeout_(timeout) {}

    [[nodiscard]] own_commits::Attempt& attempt() const noexcept { return *attempt_; }

    /// Commits the mark now, if the attempt needs one.
    /// @throws Error, with IK008 if a retry has taken the key over. Then the effect must not happen.
    void mark_first(Wait wait = Wait::as_usual) const {
        if (!attempt_->needs_mark()) {
            return;
        }
        try {
            const char* const limit = wait == Wait::briefly ? "SET LOCAL lock_timeout = '200ms'; " : "";
            spare_->run(conninfo_, limit + attempt_->sql().mark_first, timeout_);
            attempt_->note_mark();
        } catch (const Error& error) {
            if (attempt_->needs_mark()) {  // otherwise the response was stored, or another thread has marked
                attempt_->note_error(error.sqlstate());
                throw;
            }
        }
    }

    /// Works like mark_first(), but prefers this connection of the handler, because all requests share the spare one.
    /// @param connection is not used if it is null, or has a transaction
    void mark_first_on(PGconn* connection) const {
        if (attempt_->needs_mark() && PQtransactionStatus(connection) == PQTRANS_IDLE) {
            try {
                execute_text(connection, attempt_->sql().mark_first.c_str(), timeout_);
                attempt_->note_mark();
            } catch (const Error& error) {
                if (is_lost(connection)) {  // the handler would fail on it, and leave an unknown outcome
                    attempt_->note_error("08006");
                    throw pqxx::broken_connection(error.what());
                }
                // The handler may have chosen a role without access to the keys.
            }
        }
        mark_first();
    }

private:
    std::shared_ptr<own_commits::Attempt> attempt_;
    std::shared_ptr<SpareConnection> spare_;
    std::string conninfo_;
    std::chrono::milliseconds timeout_;
};

}  // namespace idempotency::libpqxx::detail
