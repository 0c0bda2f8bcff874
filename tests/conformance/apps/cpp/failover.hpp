// What an application on libpq does to survive the rules about failovers.
#pragma once

#include <httplib.h>

#include <chrono>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <optional>
#include <string>

namespace failover {

inline std::optional<std::chrono::seconds> seconds_in(const char* variable) {
    const char* const value = std::getenv(variable);
    return value != nullptr ? std::optional(std::chrono::seconds(std::stoi(value))) : std::nullopt;
}

inline bool is_tested() { return seconds_in("APPLICATION_TIMEOUT").has_value(); }

/// The end of the connection string. libpq has no timeout for a query, so an application relies on TCP.
inline std::string tcp_timeouts() {
    if (!is_tested()) {
        return "";
    }
    const std::chrono::milliseconds timeout = *seconds_in("APPLICATION_TIMEOUT");
    return " keepalives_idle=1 keepalives_interval=1 tcp_user_timeout=" + std::to_string(timeout.count());
}

/// libpq reads its password file again for each connection.
inline void add_password_route(httplib::Server& server) {
    const char* const file = std::getenv("PGPASSFILE");
    if (!is_tested() || file == nullptr) {
        return;
    }
    server.Post("/password", [file](const httplib::Request& request, httplib::Response& response) {
        using std::filesystem::perms;
        std::ofstream(file) << "*:*:*:*:" << request.get_header_value("Password") << '\n';
        std::filesystem::permissions(file, perms::owner_read | perms::owner_write);
        response.status = 204;
    });
}

}  // namespace failover
