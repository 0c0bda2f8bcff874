// Sees each result on a connection of libpqxx, also an error that the handler catches.
#pragma once

#include <libpq-events.h>
#include <libpq-fe.h>
#include <poll.h>
#include <sys/socket.h>

#include <cerrno>
#include <new>

#include "libpq.hpp"

namespace idempotency::libpqxx::detail {

/// While it exists, Owner::see(const PGresult*) gets each result of the connection before libpqxx does.
/// If that function throws, the connection is cut, because a request that has missed a result must not commit.
template <typename Owner>
class Watch {
public:
    Watch(Connection& connection, Owner& owner) : raw_(raw_of(connection)), owner_(owner) {
        PQregisterEventProc(raw_, on_event, "idempotency", nullptr);  // fails harmlessly if it is registered already
        if (raw_ != nullptr && PQsetInstanceData(raw_, on_event, this) == 0) {
            throw std::bad_alloc();
        }
    }
    Watch(const Watch&) = delete;
    Watch& operator=(const Watch&) = delete;
    ~Watch() {
        if (of(raw_) == this) {  // else a pool has lent the connection again, and a later request watches it
            PQsetInstanceData(raw_, on_event, nullptr);
        }
    }

    /// The connection of libpq, or null after the application has closed it. libpq treats null as a lost connection.
    [[nodiscard]] PGconn* raw() const noexcept { return raw_; }
    [[nodiscard]] bool is_lost() const noexcept { return detail::is_lost(raw_); }

    /// Waits for the state of the transaction after the current result, which PostgreSQL sends in its next message. The
    /// state is PQTRANS_ACTIVE if another result follows.
    [[nodiscard]] PGTransactionStatusType await_status() const noexcept {
        pollfd input{PQsocket(raw_), POLLIN, 0};
        while (PQisBusy(raw_) != 0 && (poll(&input, 1, -1) >= 0 || errno == EINTR) && PQconsumeInput(raw_) != 0) {}
        return PQtransactionStatus(raw_);
    }

    /// Shuts the socket, so that no further statement reaches PostgreSQL, which rolls back and releases all locks.
    void cut() const noexcept { shutdown(PQsocket(raw_), SHUT_RDWR); }

private:
    static Watch* of(const PGconn* connection) { return static_cast<Watch*>(PQinstanceData(connection, on_event)); }

    static int on_event(PGEventId id, void* event, void*) noexcept {
        if (id == PGEVT_CONNDESTROY) {
            if (Watch* const watch = of(static_cast<PGEventConnDestroy*>(event)->conn)) {
                watch->raw_ = nullptr;
            }
        } else if (id == PGEVT_RESULTCREATE) {
            const auto* const created = static_cast<PGEventResultCreate*>(event);
            if (const Watch* const watch = of(created->conn)) {
                try {
                    watch->owner_.see(created->result);
                } catch (...) {
                    watch->cut();
                }
            }
        }
        return 1;
    }

    PGconn* raw_;
    Owner& owner_;
};

}  // namespace idempotency::libpqxx::detail
