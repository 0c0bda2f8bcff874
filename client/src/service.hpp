// The shared state of the requests of one service, and their way to the observer.
// Used by the exchange.
#pragma once

#include <atomic>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <string_view>
#include <utility>

#include "idempotency/service.hpp"
#include "store.hpp"
#include "turns.hpp"

namespace idempotency::protocol {

struct Service::State {
    explicit State(const Options& given);

    [[nodiscard]] bool is_atomic(const Operation& operation) const noexcept;

    /// Null until a request has found it.
    [[nodiscard]] std::shared_ptr<const store::Installation> installation();
    void remember(std::shared_ptr<const store::Installation> found);

    void report(const Event& event) const noexcept;
    /// Passes a warning to the observer, once for each operation and text.
    void warn(const std::string& action, std::string_view text);

    // NOLINTBEGIN(*-non-private-member-variables-in-classes): they need no lock of this class
    const std::string header;
    const std::string key_format;
    const Options options;  ///< its views refer to the two strings above
    Turns turns;
    std::atomic_flag has_warned_of_default_mode;
    // NOLINTEND(*-non-private-member-variables-in-classes)

private:
    std::mutex mutex_;
    std::shared_ptr<const store::Installation> installation_;
    std::set<std::pair<std::string, std::string>> warnings_;
};

}  // namespace idempotency::protocol
