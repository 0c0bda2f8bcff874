// Decides whether a retry waits for the attempt that has its key. Waiting takes a thread, and the attempt may have died
// with its process, so the retries after a crash must not all wait.
#pragma once

#include <mutex>
#include <optional>
#include <set>
#include <string>

#include "idempotency/own_commits.hpp"

namespace idempotency::own_commits {

/// What the requests of one process share. An attempt is slow once it is older than the wait limit.
struct ProcessWaits {
    const Clock::time_point began_at = Clock::now();
    std::mutex mutex{};                    ///< guards the following members
    std::multiset<std::string> running{};  ///< the names of the requests whose handlers run here
    bool has_slow_wait = false;            ///< whether a retry is waiting for a slow attempt of another process
    Clock::time_point presumed_dead_before = began_at;  ///< no retry waits for a slow attempt that began earlier
};

[[nodiscard]] ProcessWaits& waits_of_this_process();

/// One request's part in ProcessWaits, which ends with the destructor.
class Waiting {
public:
    /// @param name is the same for a request and its retries
    Waiting(ProcessWaits& process, std::string name);
    ~Waiting();
    Waiting(const Waiting&) = delete;
    Waiting& operator=(const Waiting&) = delete;

    /// Whether an attempt of this age began before this process, and so has probably died with the previous one.
    [[nodiscard]] bool is_from_before_restart(Clock::duration age) const;

    /// An attempt in this process is alive, so all of its retries may wait. For the slow attempts of other processes,
    /// only one retry waits at a time.
    [[nodiscard]] bool may_wait_for_slow_attempt(Clock::duration age);

    /// Notes that the attempt still has the key. If we have waited for it as a slow attempt, we assume a crash that has
    /// also ended all earlier attempts, so that one crash costs one wait.
    void give_up();

    /// Notes that this request has got the key.
    void start_running();

private:
    void end_slow_wait() noexcept;  ///< needs the mutex

    ProcessWaits& process_;
    std::string name_;
    bool has_met_attempt_here_ = false;  ///< stays true, because the attempt can end while a reply is on its way
    std::optional<Clock::time_point> slow_wait_began_at_;
    std::optional<std::multiset<std::string>::iterator> entry_;  ///< in ProcessWaits::running
};

}  // namespace idempotency::own_commits
