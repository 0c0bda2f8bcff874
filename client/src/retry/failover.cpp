// The errors for silent and read-only connections, and the limit on reconnects.
#include "idempotency/detail/failover.hpp"

#include <algorithm>
#include <array>
#include <atomic>
#include <string_view>
#include <utility>

namespace idempotency::detail {
namespace {

// We know these errors by their messages and not by subclasses, because a transaction stores its Error by value.
constexpr std::string_view no_reply_message = "PostgreSQL did not reply in time, so the connection was closed";
constexpr std::string_view read_only_message = "the connection was read-only, so it was closed";

}  // namespace

std::chrono::milliseconds reply_timeout(std::chrono::milliseconds database_timeout,
                                        std::chrono::milliseconds wait_limit) noexcept {
    constexpr std::chrono::milliseconds longest = std::chrono::years(1);
    return database_timeout.count() > 0 ? std::min(database_timeout, longest) + std::min(wait_limit, longest) : longest;
}

Error no_reply(std::string sqlstate) { return {std::move(sqlstate), std::string(no_reply_message)}; }

bool is_no_reply(const Error& error) noexcept { return error.what() == no_reply_message; }

bool may_discard_read_only() noexcept {
    using std::chrono::steady_clock;
    // Each discard takes a slot for a second. There is no mutex, because a child of fork() could inherit it locked.
    static std::array<std::atomic<steady_clock::time_point>, 5> slots{};
    const steady_clock::time_point now = steady_clock::now();
    return std::ranges::any_of(slots, [now](auto& slot) {
        steady_clock::time_point free_at = slot;
        return free_at <= now && slot.compare_exchange_strong(free_at, now + std::chrono::seconds(1));
    });
}

Error discarded_read_only() { return {"25006", std::string(read_only_message)}; }

bool is_discarded_read_only(const Error& error) noexcept { return error.what() == read_only_message; }

}  // namespace idempotency::detail
