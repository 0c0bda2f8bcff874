// Waits for the reply to a statement of ours, but not forever, as libpq would. Cuts silent and read-only connections.
#pragma once

#include <libpq-fe.h>
#include <poll.h>
#include <sys/socket.h>

#include <chrono>
#include <memory>
#include <utility>

#include "idempotency/detail/failover.hpp"

namespace idempotency::libpqxx::detail {

using Result = std::unique_ptr<PGresult, decltype(&PQclear)>;

inline bool is_lost(const PGconn* connection) noexcept { return PQstatus(connection) != CONNECTION_OK; }

/// Breaks a connection without waiting for PostgreSQL, so that the application's pool replaces it.
inline void discard(PGconn* connection) noexcept {
    shutdown(PQsocket(connection), SHUT_RDWR);
    // is_open() changes only when libpq reads the end of the stream, and a late reply may come before that end.
    constexpr int reads_max = 1000;
    for (int reads = 0; reads < reads_max && !is_lost(connection); ++reads) {
        PQconsumeInput(connection);
    }
}

/// Calls `run`, and discards the connection if its statements find it read-only.
/// @throws Error of `run`, or after a discard the one that gets a new attempt
template <typename Run>
auto discarding_if_read_only(PGconn* connection, Run run) {
    try {
        return run();
    } catch (const Error& error) {
        if (error.sqlstate() == "25006" && idempotency::detail::may_discard_read_only()) {
            discard(connection);
            throw idempotency::detail::discarded_read_only();
        }
        throw;
    }
}

/// Make it before you send the statements, because sending can block too.
class RoundTrip {
public:
    RoundTrip(PGconn* connection, std::chrono::milliseconds timeout, const char* sqlstate_if_lost = "08006")
        : connection_(connection),
          deadline_(std::chrono::steady_clock::now() + timeout),
          sqlstate_if_lost_(sqlstate_if_lost),
          was_nonblocking_(is_lost(connection) ? 0 : PQisnonblocking(connection)) {
        PQsetnonblocking(connection_, 1);
    }
    RoundTrip(const RoundTrip&) = delete;
    RoundTrip& operator=(const RoundTrip&) = delete;
    ~RoundTrip() { PQsetnonblocking(connection_, was_nonblocking_); }

    /// Works like PQgetResult.
    /// @throws Error after the timeout, and the connection is then closed
    [[nodiscard]] Result next_result() const {
        while (!is_lost(connection_)) {
            const int unsent = PQflush(connection_);
            if (unsent < 0 || PQisBusy(connection_) == 0) {
                break;
            }
            wait_for_socket(unsent == 0 ? POLLIN : POLLIN | POLLOUT);
            if (PQconsumeInput(connection_) == 0) {
                break;  // PQgetResult has the reason
            }
        }
        return {PQgetResult(connection_), PQclear};
    }

    /// Reads all results as PQexec does, and returns the last one, which is null if nothing was sent.
    /// @throws Error after the timeout
    [[nodiscard]] Result last_result(bool was_sent) const {
        Result last(nullptr, PQclear);
        const auto has_lost_connection = [&] {
            return last && PQresultStatus(last.get()) == PGRES_FATAL_ERROR && is_lost(connection_);
        };
        while (was_sent && !has_lost_connection()) {
            Result next = next_result();
            if (!next) {
                break;
            }
            last = std::move(next);
        }
        return last;
    }

private:
    void wait_for_socket(int events) const {
        if (std::chrono::steady_clock::now() >= deadline_) {
            discard(connection_);
            throw idempotency::detail::no_reply(sqlstate_if_lost_);
        }
        // The wait is short, because some versions of libpq leave input in OpenSSL's buffer, where poll() misses it.
        constexpr int milliseconds = 100;
        pollfd waiting{PQsocket(connection_), static_cast<short>(events), 0};
        poll(&waiting, 1, milliseconds);
    }

    PGconn* connection_;
    std::chrono::steady_clock::time_point deadline_;
    const char* sqlstate_if_lost_;
    int was_nonblocking_;
};

}  // namespace idempotency::libpqxx::detail
