// The counting and cutting proxy.
#include "proxy.hpp"

#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <array>
#include <chrono>
#include <cstdint>
#include <cstring>
#include <stdexcept>
#include <utility>

namespace {

/// Keeps the programs that a test starts from inheriting the socket. macOS has no SOCK_CLOEXEC.
int closed_on_exec(int socket) {
    fcntl(socket, F_SETFD, FD_CLOEXEC);
    return socket;
}

/// Ends the connection even if a program has inherited the socket just before closed_on_exec.
void disconnect(int socket) {
    shutdown(socket, SHUT_RDWR);
    close(socket);
}

sockaddr_un address_of(const std::string& path) {
    sockaddr_un address{};
    address.sun_family = AF_UNIX;
    if (path.size() >= sizeof address.sun_path) {
        throw std::runtime_error("socket path too long: " + path);
    }
    std::memcpy(address.sun_path, path.c_str(), path.size() + 1);
    return address;
}

/// Follows a stream from message to message: a type byte (but for the client's first message), and a length that counts itself.
class Messages {
public:
    explicit Messages(int size_of_first_header) : header_left_(size_of_first_header) {}

    /// Takes the next byte.
    /// @return whether a message begins with it
    bool begins_with(char byte) {
        const bool begins = std::exchange(between_messages_, false);
        if (header_left_ > 0) {
            length_ = length_ << 8 | static_cast<unsigned char>(byte);  // the type falls out at the top
            body_left_ = --header_left_ == 0 ? length_ - 4 : 0;
        } else {
            --body_left_;
        }
        if (header_left_ == 0 && body_left_ == 0) {
            header_left_ = 5;
            between_messages_ = true;
        }
        return begins;
    }

private:
    int header_left_;
    bool between_messages_ = true;
    std::uint32_t length_ = 0;
    std::uint32_t body_left_ = 0;
};

void change_process_id(char* bytes, std::size_t size) {
    constexpr std::string_view backend_key_data("K\0\0\0\x0c", 5);
    const std::size_t at = std::string_view(bytes, size - 1).find(backend_key_data);
    if (at != std::string_view::npos) {
        bytes[at + backend_key_data.size()] = '\xff';
    }
}

std::string host_of(const std::string& conninfo) {
    const std::size_t begin = conninfo.find("host=") + 5;
    return conninfo.substr(begin, conninfo.find(' ', begin) - begin);
}

}  // namespace

Proxy::Proxy(const std::string& conninfo, Transport transport) {
    std::string name = (std::filesystem::temp_directory_path() / "proxy.XXXXXX").string();
    if (mkdtemp(name.data()) == nullptr) {
        throw std::runtime_error("no temporary folder");
    }
    folder_ = name;
    const std::string host = host_of(conninfo);
    lead_to(conninfo);
    conninfo_ = conninfo;
    conninfo_.replace(conninfo_.find(host), host.size(), name);
    transport == Transport::tcp ? listen_on_tcp() : listen_on_unix_socket();
    acceptor_ = std::thread([this] { accept_connections(); });
}

void Proxy::listen_on_unix_socket() {
    listening_ = closed_on_exec(socket(AF_UNIX, SOCK_STREAM, 0));
    const sockaddr_un address = address_of(folder_.string() + "/.s.PGSQL.5432");
    if (bind(listening_, reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0 ||
        listen(listening_, 64) != 0) {
        throw std::runtime_error("the proxy cannot listen");
    }
}

void Proxy::listen_on_tcp() {
    listening_ = closed_on_exec(socket(AF_INET, SOCK_STREAM, 0));
    sockaddr_in address{};
    address.sin_family = AF_INET;
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    auto* const generic = reinterpret_cast<sockaddr*>(&address);
    socklen_t size = sizeof address;
    if (bind(listening_, generic, size) != 0 || listen(listening_, 64) != 0 ||
        getsockname(listening_, generic, &size) != 0) {
        throw std::runtime_error("the proxy cannot listen");
    }
    conninfo_ += " host=127.0.0.1 sslmode=disable gssencmode=disable port=" + std::to_string(ntohs(address.sin_port));
}

Proxy::~Proxy() {
    ending_ = true;
    shutdown(listening_, SHUT_RDWR);
    acceptor_.join();
    serving_.clear();
    close(listening_);
    std::filesystem::remove_all(folder_);
}

void Proxy::lead_to(const std::string& conninfo) {
    const std::scoped_lock lock(mutex_);
    server_socket_ = host_of(conninfo) + "/.s.PGSQL.5432";
}

std::string Proxy::server_socket() const {
    const std::scoped_lock lock(mutex_);
    return server_socket_;
}

void Proxy::refuse_logins(const std::string& sqlstate, const std::string& message) {
    const std::string fields = std::string("SFATAL") + '\0' + 'C' + sqlstate + '\0' + 'M' + message + '\0' + '\0';
    const std::uint32_t length = htonl(static_cast<std::uint32_t>(sizeof length + fields.size()));
    const std::scoped_lock lock(mutex_);
    refusal_.assign(1, 'E').append(reinterpret_cast<const char*>(&length), sizeof length).append(fields);
}

std::string Proxy::refusal() const {
    const std::scoped_lock lock(mutex_);
    return refusal_;
}

void Proxy::cut_at(Direction direction, int message) {
    cut_ = false;
    (direction == Direction::to_server ? to_server_left_ : to_client_left_) = message;
}

void Proxy::accept_connections() {
    while (!ending_) {
        // Only on Linux does the destructor's shutdown end this wait.
        pollfd waiting{listening_, POLLIN, 0};
        const int client = poll(&waiting, 1, 100) > 0 ? closed_on_exec(accept(listening_, nullptr, nullptr)) : -1;
        if (client < 0) {
            continue;
        }
        std::erase_if(serving_, [](const auto& one) {
            return one.wait_for(std::chrono::seconds(0)) != std::future_status::timeout;
        });
        serving_.push_back(std::async(std::launch::async, [this, client] {
            serve(client);
            disconnect(client);
        }));
    }
}

void Proxy::serve(int client) {
    if (const std::string error = refusal(); !error.empty()) {
        std::array<char, 1024> login{};
        if (recv(client, login.data(), login.size(), 0) > 0) {
            send(client, error.data(), error.size(), MSG_NOSIGNAL);
        }
        return;
    }
    const int server = closed_on_exec(socket(AF_UNIX, SOCK_STREAM, 0));
    const sockaddr_un address = address_of(server_socket());
    if (connect(server, reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0) {
        close(server);
        return;
    }
    Messages from_client(4);
    Messages from_server(5);
    const int stalls_before = stalls_;
    bool client_spoke_last = false;
    std::array<char, 65536> chunk{};
    const auto forward = [&](int from, int to, Messages& messages, std::atomic<int>& left) {
        const ssize_t size = recv(from, chunk.data(), chunk.size(), 0);
        if (size <= 0 || stalls_ != stalls_before) {
            return size > 0;
        }
        if (hides_process_ids_ && from == server) {
            change_process_id(chunk.data(), static_cast<std::size_t>(size));
        }
        for (ssize_t i = 0; i < size; ++i) {
            // Connections of several threads count down together.
            if (messages.begins_with(chunk[static_cast<std::size_t>(i)]) && left > 0 && left-- == 1) {
                send(to, chunk.data(), static_cast<std::size_t>(i), MSG_NOSIGNAL);
                cut_ = true;
                return false;
            }
        }
        return send(to, chunk.data(), static_cast<std::size_t>(size), MSG_NOSIGNAL) == size;
    };
    for (bool open = true; open && !ending_;) {
        std::array<pollfd, 2> ends{pollfd{client, POLLIN, 0}, pollfd{server, POLLIN, 0}};
        if (poll(ends.data(), ends.size(), 100) <= 0) {
            continue;
        }
        // The client first: what it sent before the server's response belongs to the same turn.
        if (ends[0].revents != 0) {
            client_spoke_last = true;
            open = forward(client, server, from_client, to_server_left_);
        } else if (ends[1].revents != 0) {
            if (std::exchange(client_spoke_last, false)) {
                ++round_trips_;
            }
            open = forward(server, client, from_server, to_client_left_);
        }
    }
    disconnect(server);
}
