// The application under test, as a client sees it.
#pragma once

#include <boost/asio/ip/tcp.hpp>
#include <chrono>
#include <string>

#include "message.hpp"

namespace verify {

class Application {
public:
    /// @param url such as http://127.0.0.1:8000
    /// @throws std::invalid_argument if it has another form
    Application(const std::string& url, std::chrono::seconds timeout);

    /// Sends a request on a connection of its own.
    /// @throws std::runtime_error if there is no whole response in time
    [[nodiscard]] Response send(const Request& request) const;

    /// Sends a request, and passes on the bytes in both directions until one side ends. So streams and WebSockets work.
    /// @param unread bytes that the client has sent after the request
    /// @throws std::runtime_error if the application does not take the request
    void pass_on(const Request& request, const std::string& unread, boost::asio::ip::tcp::socket& client) const;

private:
    std::string host_;
    std::string port_;
    std::chrono::seconds timeout_;
};

}  // namespace verify
