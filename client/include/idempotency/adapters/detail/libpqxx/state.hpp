// What a Database shares with its copies. It needs the declarations of libpqxx.hpp.
#pragma once

#include <atomic>
#include <chrono>
#include <memory>

#include "checks.hpp"
#include "idempotency/own_commits_blocking.hpp"
#include "scope.hpp"

namespace idempotency::libpqxx {

struct Database::State {
    std::atomic<std::chrono::milliseconds> database_timeout{};
    std::atomic<std::chrono::milliseconds> commit_timeout{};  ///< 0 unless the application has set a timeout
    std::shared_ptr<const detail::LocalSettings> local_settings;
    std::shared_ptr<detail::KnownChecks> checks = std::make_shared<detail::KnownChecks>();
    detail::RequestThreads threads;
    std::shared_ptr<detail::SpareConnection> spare = std::make_shared<detail::SpareConnection>();
    own_commits::Background background;
};

}  // namespace idempotency::libpqxx
