// The state that the requests of one service share, and the functions through which they report to the observer.
#pragma once

#include <atomic>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "idempotency/service.hpp"
#include "sealing/sealing.hpp"
#include "store/installation.hpp"
#include "turns.hpp"

namespace idempotency::protocol {

struct Service::State {
    State(const Options& given, WallClock given_clock);

    [[nodiscard]] bool is_atomic(const Operation& operation) const noexcept;

    /// The schema and settings of our functions in the database, or null until a request has looked them up.
    [[nodiscard]] std::shared_ptr<const store::Installation> installation();
    void remember(std::shared_ptr<const store::Installation> found);

    void report(const Event& event) const noexcept;
    /// Passes a warning to the observer, unless the operation `action` has already had the same warning.
    /// @param subject if not empty, identifies the warning in place of `text`. Pass it if the text varies between
    /// requests.
    void warn(const std::string& action, std::string_view text, std::string_view subject = {});
    void warn_each_time(std::string_view action, std::string_view text) const noexcept;

    // NOLINTBEGIN(*-non-private-member-variables-in-classes): these members do not need mutex_
    const std::string header;
    const std::string key_format;
    const Options options;  ///< its string_view members point to `header` and `key_format` above
    /// The first secret seals new keys, and the others continue theirs. Without any, responses are stored as they are.
    const sealing::Secrets secrets;
    const WallClock clock;  ///< empty if keys go by PostgreSQL's clock
    Turns turns;
    /// Whether the database seems to be down: an idempotency_open with "mark_first" has failed without a SQLSTATE, and
    /// no call has succeeded since. Such a call may have marked its key, so a background thread has to free the key. To
    /// avoid one thread per request, requests claim and mark in separate statements while this is true.
    std::atomic<bool> may_be_down = false;
    // NOLINTEND(*-non-private-member-variables-in-classes)

private:
    std::mutex mutex_;
    std::shared_ptr<const store::Installation> installation_;
    std::set<std::pair<std::string, std::string>> warnings_;
};

}  // namespace idempotency::protocol
