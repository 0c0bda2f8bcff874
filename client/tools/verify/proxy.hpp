// The HTTP server in front of the application. Reads pass through, and a function responds to each write.
#pragma once

#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/signal_set.hpp>
#include <cstdint>
#include <functional>
#include <future>
#include <list>

#include "application.hpp"

namespace verify {

class Proxy {
public:
    /// Several threads call it. An exception becomes a 502.
    using OnWrite = std::function<Response(const Request&)>;

    /// Listens on 127.0.0.1. From now on, SIGINT, SIGTERM and SIGHUP only end run().
    /// @param port 0 chooses a free one
    /// @throws std::runtime_error if the port is in use
    Proxy(const Application& application, std::uint16_t port);

    [[nodiscard]] std::uint16_t port() const;

    /// Serves until a signal comes, and waits for the calls of on_write that have begun.
    void run(const OnWrite& on_write);

private:
    struct Client {
        boost::asio::ip::tcp::socket socket;
        std::future<void> served;
    };

    void accept(const OnWrite& on_write);
    void serve(boost::asio::ip::tcp::socket& socket, const OnWrite& on_write) const;

    const Application& application_;
    boost::asio::io_context context_;
    boost::asio::signal_set signals_;
    boost::asio::ip::tcp::acceptor acceptor_;
    std::list<Client> clients_;
};

}  // namespace verify
