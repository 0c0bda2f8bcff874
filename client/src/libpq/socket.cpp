// Sets TCP keepalives, and cuts connections.
#include "socket.hpp"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include <algorithm>
#include <cstdint>
#include <limits>
#include <string_view>

#include "connection_state.hpp"
#include "conninfo.hpp"
#include "idempotency/detail/failover.hpp"

namespace idempotency {
namespace {

#ifdef TCP_KEEPIDLE
constexpr int keepalive_idle = TCP_KEEPIDLE;
#else
constexpr int keepalive_idle = TCP_KEEPALIVE;  // its name on macOS
#endif

std::int64_t socket_option(int socket, int level, int name) {
    int value = 0;
    socklen_t size = sizeof value;
    return getsockopt(socket, level, name, &value, &size) == 0 ? value : 0;
}

}  // namespace

// We do not pass these defaults to PQconnectdbParams, because there they would override a service file.
void set_default_keepalives(PGconn* connection) {
    const int socket = PQsocket(connection);
    if (socket_option(socket, SOL_SOCKET, SO_KEEPALIVE) == 0) {
        return;  // a Unix socket, or keepalives=0, with which libpq ignores tcp_user_timeout too
    }
    const auto set_default = [&](std::string_view keyword, int name, int value) {
        if (!has_connection_parameter(connection, keyword)) {
            // If the system refuses an option, the connection still works.
            setsockopt(socket, IPPROTO_TCP, name, &value, sizeof value);
        }
    };
    set_default("keepalives_idle", keepalive_idle, 5);
    set_default("keepalives_interval", TCP_KEEPINTVL, 1);
    set_default("keepalives_count", TCP_KEEPCNT, 5);
#ifdef TCP_USER_TIMEOUT
    // TCP sends no keepalive while data is unacknowledged, so that case needs a timeout of its own. The timeout also
    // overrides the count of keepalives, so it has to be as long as they are.
    const auto current = [socket](int name) { return socket_option(socket, IPPROTO_TCP, name); };
    const std::int64_t seconds = current(keepalive_idle) + current(TCP_KEEPINTVL) * current(TCP_KEEPCNT);
    set_default("tcp_user_timeout", TCP_USER_TIMEOUT,
                static_cast<int>(std::min<std::int64_t>(1000 * seconds, std::numeric_limits<int>::max())));
    if (!has_connection_parameter(connection, "tcp_user_timeout")) {
        state_of(connection).default_user_timeout = static_cast<int>(current(TCP_USER_TIMEOUT));
    }
#endif
}

#if defined(__linux__) && defined(TCP_USER_TIMEOUT)
void allow_slow_reader(PGconn* connection, bool allows) noexcept {
    ConnectionState& state = state_of(connection);
    if (state.default_user_timeout != 0 && state.allows_slow_reader != allows) {
        state.allows_slow_reader = allows;
        const int timeout = allows ? 0 : state.default_user_timeout;
        setsockopt(PQsocket(connection), IPPROTO_TCP, TCP_USER_TIMEOUT, &timeout, sizeof timeout);
    }
}

bool is_host_responding(const PGconn* connection) noexcept {
    constexpr int unanswered_probes_max = 2;  // one may be lost, and the next still on its way
    tcp_info info{};
    socklen_t size = sizeof info;
    return getsockopt(PQsocket(connection), IPPROTO_TCP, TCP_INFO, &info, &size) == 0 && info.tcpi_retransmits == 0 &&
           info.tcpi_probes <= unanswered_probes_max;
}
#else
void allow_slow_reader(PGconn*, bool) noexcept {}

bool is_host_responding(const PGconn*) noexcept { return false; }
#endif

void cut_connection(PGconn* connection) noexcept {
    shutdown(PQsocket(connection), SHUT_RDWR);
    // PQstatus changes only when libpq reads the end of the stream, and a late reply may come before that end.
    constexpr int reads_max = 1000;
    for (int reads = 0; reads < reads_max && PQstatus(connection) == CONNECTION_OK; ++reads) {
        PQconsumeInput(connection);
    }
}

void discard_if_read_only(PGconn* connection, const Error& error) {
    if (error.sqlstate() == "25006" && detail::may_discard_read_only()) {
        cut_connection(connection);
        throw detail::discarded_read_only();
    }
}

}  // namespace idempotency
