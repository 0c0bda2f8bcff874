// A proxy between libpq and the server: counts round trips, and cuts a connection at a chosen message.
#pragma once

#include <atomic>
#include <filesystem>
#include <future>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

/// Listens on a unix socket in a temporary folder and speaks PostgreSQL's message format, so that it knows where each message ends.
class Proxy {
public:
    enum class Transport { unix_socket, tcp };

    /// @param conninfo of the real server, with host=FOLDER of its socket
    /// @param transport with tcp, the proxy listens on a free port of 127.0.0.1
    explicit Proxy(const std::string& conninfo, Transport transport = Transport::unix_socket);
    ~Proxy();
    Proxy(const Proxy&) = delete;
    Proxy& operator=(const Proxy&) = delete;

    /// The same database through the proxy.
    [[nodiscard]] const std::string& conninfo() const noexcept { return conninfo_; }

    /// New connections go to another server from now on.
    /// @param conninfo of that server, with host=FOLDER of its socket
    void lead_to(const std::string& conninfo);

    /// How often the client sent something and then waited for the server, since the last call.
    int round_trips() { return round_trips_.exchange(0); }

    enum class Direction { to_server, to_client };

    /// Cuts the connection in place of the N-th message from now in this direction; 1 is the next one. Once.
    void cut_at(Direction direction, int message);

    /// Whether the cut has happened.
    [[nodiscard]] bool cut() const noexcept { return cut_; }

    /// The connections that are open stay open, but nothing passes through them any more.
    void stall_open_connections() noexcept { ++stalls_; }

    /// New connections get a wrong process id at their login, as they do from PgBouncer.
    void hide_process_ids() noexcept { hides_process_ids_ = true; }

    /// New connections get this error at their login, as they do from a pooler.
    void refuse_logins(const std::string& sqlstate, const std::string& message);

private:
    void listen_on_unix_socket();
    void listen_on_tcp();
    void accept_connections();
    void serve(int client);
    [[nodiscard]] std::string server_socket() const;
    [[nodiscard]] std::string refusal() const;

    std::filesystem::path folder_;
    mutable std::mutex mutex_;
    std::string server_socket_;
    std::string refusal_;  ///< an ErrorResponse, or empty
    std::string conninfo_;
    int listening_ = -1;
    std::atomic<int> round_trips_{0};
    std::atomic<int> to_server_left_{0};
    std::atomic<int> to_client_left_{0};
    std::atomic<int> stalls_{0};
    std::atomic<bool> hides_process_ids_{false};
    std::atomic<bool> cut_{false};
    std::atomic<bool> ending_{false};
    std::vector<std::future<void>> serving_;
    std::thread acceptor_;
};
