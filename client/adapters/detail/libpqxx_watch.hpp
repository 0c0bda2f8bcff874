// Sees each result on a connection of libpqxx, also an error that the handler catches.
// This is the only file that uses a private name of libpqxx.
#pragma once

#include <libpq-events.h>
#include <libpq-fe.h>
#include <poll.h>
#include <sys/socket.h>

#include <cerrno>
#include <functional>
#include <new>
#include <pqxx/pqxx>
#include <utility>

namespace idempotency::libpqxx::detail {

#if PQXX_VERSION_MAJOR >= 7
using Connection = pqxx::connection;
#else
using Connection = pqxx::connection_base;
#endif

// libpqxx tells nobody but the caller about an error, and has no public way to the connection of libpq that it keeps.
// C++ does not check access in the arguments of an explicit instantiation.
struct RawConnection {
    friend auto member_of(RawConnection);
};
template <auto member>
struct Expose {
    friend auto member_of(RawConnection) { return member; }
};
extern template struct Expose<&Connection::raw_connection>;

/// While it exists, a function gets each result of the connection before libpqxx does.
class Watch {
public:
    Watch(Connection& connection, std::function<void(const PGresult*)> see)
        : raw_(static_cast<PGconn*>((connection.*member_of(RawConnection{}))())), see_(std::move(see)) {
        PQregisterEventProc(raw_, on_event, "idempotency", nullptr);  // fails if an earlier request has done it
        if (raw_ != nullptr && PQsetInstanceData(raw_, on_event, this) == 0) {
            throw std::bad_alloc();
        }
    }
    Watch(const Watch&) = delete;
    Watch& operator=(const Watch&) = delete;
    ~Watch() { PQsetInstanceData(raw_, on_event, nullptr); }

    /// Null after the application has closed the connection. libpq takes that for a lost one.
    [[nodiscard]] PGconn* raw() const noexcept { return raw_; }
    [[nodiscard]] bool is_lost() const noexcept { return PQstatus(raw_) != CONNECTION_OK; }

    /// The state of the transaction after the result that is being seen. The server sends it in its next message.
    [[nodiscard]] PGTransactionStatusType await_status() const noexcept {
        pollfd input{PQsocket(raw_), POLLIN, 0};
        while (PQisBusy(raw_) != 0 && (poll(&input, 1, -1) >= 0 || errno == EINTR) && PQconsumeInput(raw_) != 0) {}
        return PQtransactionStatus(raw_);
    }

    /// No further statement reaches the server, which rolls back and releases all locks.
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
                    watch->see_(created->result);
                } catch (...) {
                    watch->cut();  // a request that has missed a result must not commit
                }
            }
        }
        return 1;
    }

    PGconn* raw_;
    std::function<void(const PGresult*)> see_;
};

}  // namespace idempotency::libpqxx::detail
