// Tells all pools of this process about a switchover that AtMostOnce has noticed.
//
// AtMostOnce replaces its read-only connection, and marks the key on the new primary. If the handler then got an old
// session, from the same Pool or another one, it would fail after the mark, and its outcome would be unknown.
#pragma once

#include <atomic>
#include <chrono>

namespace idempotency {

/// Each AtMostOnce has its own, because a success on one database says nothing about another.
/// There is no mutex, because a child of fork() could inherit it locked.
class Switchover {
public:
    using Clock = std::chrono::steady_clock;

    void note_read_only() noexcept { read_only_at_ = Clock::now(); }

    /// Only a success outdates the older sessions, because until then new sessions may be read-only too.
    void note_success() noexcept {
        const Clock::time_point ours = read_only_at_;
        Clock::time_point latest = outdated_before_;
        while (latest < ours && !outdated_before_.compare_exchange_weak(latest, ours)) {}
    }

    [[nodiscard]] static bool has_outdated(Clock::time_point opened_at) noexcept {
        return opened_at < outdated_before_.load();
    }

private:
    std::atomic<Clock::time_point> read_only_at_{};
    static inline std::atomic<Clock::time_point> outdated_before_{};
};

}  // namespace idempotency
