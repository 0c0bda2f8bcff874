// The shared state of the requests of one service, and their way to the observer.
// Used by the exchange.
#pragma once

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
    explicit State(const Options& given) : header(given.header), options(given) {}

    [[nodiscard]] bool is_atomic(const Operation& operation) const noexcept;

    /// Null until a request has found it.
    [[nodiscard]] std::shared_ptr<const store::Installation> installation();
    void remember(std::shared_ptr<const store::Installation> found);

    void report(const Event& event) const noexcept;
    /// Once for each operation and text.
    void warn(const std::string& action, std::string_view text);

    // NOLINTBEGIN(*-non-private-member-variables-in-classes): they need no lock of this class
    const std::string header;  ///< use this, and not the view in the options
    const Options options;
    Turns turns;
    // NOLINTEND(*-non-private-member-variables-in-classes)

private:
    std::mutex mutex_;
    std::shared_ptr<const store::Installation> installation_;
    std::set<std::pair<std::string, std::string>> warnings_;
};

}  // namespace idempotency::protocol
