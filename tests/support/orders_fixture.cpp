// The orders server as a process.
#include "orders_fixture.hpp"

#include <fcntl.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include <stdexcept>
#include <utility>
#include <vector>

#include "test_database.hpp"

OrdersServer::OrdersServer(const std::string& conninfo) {
    const std::string program = BUILD_FOLDER "/orders_server";
    std::vector<std::string> words{program, "--conninfo", conninfo, "--listen", "127.0.0.1:0"};
    words.insert(words.end(), {"--demo", "--threads", "64"});
    std::vector<char*> arguments;
    for (std::string& word : words) {
        arguments.push_back(word.data());
    }
    arguments.push_back(nullptr);
    int ends[2];
    if (pipe(ends) != 0) {
        throw std::runtime_error("no pipe");
    }
    for (const int end : ends) {
        fcntl(end, F_SETFD, FD_CLOEXEC);
    }
    pid_ = fork();
    if (pid_ == 0) {
        dup2(ends[1], STDOUT_FILENO);
        execv(arguments[0], arguments.data());
        _exit(127);
    }
    close(ends[1]);
    output_ = ends[0];
    std::string line;
    for (char c = 0; read(output_, &c, 1) == 1 && c != '\n';) {
        line += c;
    }
    const std::string expected = "listening on http://127.0.0.1:";
    if (!line.starts_with(expected)) {
        throw std::runtime_error("the orders server said: " + line);
    }
    port_ = std::stoi(line.substr(expected.size()));
}

OrdersServer::~OrdersServer() {
    if (pid_ > 0) {
        signal(SIGKILL);
        wait();
    }
    close(output_);
}

void OrdersServer::signal(int number) const { kill(pid_, number); }

int OrdersServer::wait() {
    int status = 0;
    waitpid(std::exchange(pid_, -1), &status, 0);
    return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
}
