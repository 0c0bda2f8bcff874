// The real orders server as a process.
#pragma once

#include <sys/types.h>

#include <string>

/// Killed at the end if it still runs.
class OrdersServer {
public:
    explicit OrdersServer(const std::string& conninfo);
    ~OrdersServer();
    OrdersServer(const OrdersServer&) = delete;
    OrdersServer& operator=(const OrdersServer&) = delete;

    [[nodiscard]] std::string url() const { return "http://127.0.0.1:" + std::to_string(port_); }

    /// Sends the signal. Does not wait.
    void signal(int number) const;
    /// Waits for the end.
    /// @return the exit status, or 128 plus the signal that ended it
    int wait();

private:
    pid_t pid_ = -1;
    int output_ = -1;
    int port_ = 0;
};
