// The kind of pool that a service on libpqxx has. It knows nothing of pg_idempotency.
#pragma once

#include <condition_variable>
#include <memory>
#include <mutex>
#include <pqxx/pqxx>
#include <string>
#include <utility>
#include <vector>

class Pool {
public:
    Pool(std::string conninfo, int size) : conninfo_(std::move(conninfo)), size_(size) {}

    /// Waits for a connection. It returns to the pool with the last copy of the pointer.
    std::shared_ptr<pqxx::connection> borrow() {
        std::unique_ptr<pqxx::connection> connection = take();
        try {
            if (!connection) {
                connection = std::make_unique<pqxx::connection>(conninfo_);
            }
        } catch (...) {
            give_back(nullptr);
            throw;
        }
        return {connection.release(), [this](pqxx::connection* used) { give_back(used); }};
    }

    int lent() {
        const std::lock_guard lock(mutex_);
        return lent_;
    }

private:
    std::unique_ptr<pqxx::connection> take() {
        std::unique_lock lock(mutex_);
        returned_.wait(lock, [this] { return lent_ < size_; });
        ++lent_;
        if (idle_.empty()) {
            return nullptr;
        }
        std::unique_ptr<pqxx::connection> connection = std::move(idle_.back());
        idle_.pop_back();
        return connection;
    }

    void give_back(pqxx::connection* used) {
        std::unique_ptr<pqxx::connection> connection(used);
        const std::lock_guard lock(mutex_);
        if (connection && connection->is_open()) {
            idle_.push_back(std::move(connection));
        }
        --lent_;
        returned_.notify_one();
    }

    std::string conninfo_;
    int size_;
    std::mutex mutex_;
    std::condition_variable returned_;
    std::vector<std::unique_ptr<pqxx::connection>> idle_;
    int lent_ = 0;
};
