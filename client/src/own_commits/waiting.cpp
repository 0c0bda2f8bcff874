// Which retries of this process may wait for an attempt.
#include "waiting.hpp"

#include <utility>

namespace idempotency::own_commits {
namespace {

const Clock::time_point process_began_at = Clock::now();

}  // namespace

ProcessWaits& waits_of_this_process() {
    // Never destroyed, because other threads can still take requests while the process exits.
    // NOLINTNEXTLINE(cppcoreguidelines-owning-memory)
    static auto* const waits = new ProcessWaits{.began_at = process_began_at};
    return *waits;
}

Waiting::Waiting(ProcessWaits& process, std::string name) : process_(process), name_(std::move(name)) {
    const std::scoped_lock lock(process_.mutex);
    // NOLINTNEXTLINE(cppcoreguidelines-prefer-member-initializer): the read needs the lock
    has_met_attempt_here_ = process_.running.contains(name_);
}

Waiting::~Waiting() {
    const std::scoped_lock lock(process_.mutex);
    end_slow_wait();
    if (entry_) {
        process_.running.erase(*entry_);
    }
}

bool Waiting::is_from_before_restart(Clock::duration age) const { return age > Clock::now() - process_.began_at; }

bool Waiting::may_wait_for_slow_attempt(Clock::duration age) {
    const std::scoped_lock lock(process_.mutex);
    has_met_attempt_here_ = has_met_attempt_here_ || process_.running.contains(name_);
    if (has_met_attempt_here_ || slow_wait_began_at_) {
        return true;
    }
    const Clock::time_point now = Clock::now();
    if (process_.has_slow_wait || age > now - process_.presumed_dead_before) {
        return false;
    }
    process_.has_slow_wait = true;
    slow_wait_began_at_ = now;
    return true;
}

void Waiting::give_up() {
    const std::scoped_lock lock(process_.mutex);
    if (slow_wait_began_at_) {
        process_.presumed_dead_before = *slow_wait_began_at_;
    }
    end_slow_wait();
}

void Waiting::start_running() {
    const std::scoped_lock lock(process_.mutex);
    end_slow_wait();
    entry_ = process_.running.insert(name_);
}

void Waiting::end_slow_wait() noexcept {
    if (std::exchange(slow_wait_began_at_, std::nullopt)) {
        process_.has_slow_wait = false;
    }
}

}  // namespace idempotency::own_commits
