// The steps of one run of a handler: which are done, and why no further one may run.
// Used by the exchange.
#pragma once

#include <cstddef>
#include <exception>
#include <string>
#include <string_view>
#include <vector>

#include "idempotency/http.hpp"

namespace idempotency {

/// The server has refused a step. This is the response of the request.
struct StepRefused {
    http::Response response;
};

class Steps {
public:
    /// @throws the reason why this step must not run
    void admit(std::string_view name);

    void add_done(std::string name) { done_.push_back(std::move(name)); }
    [[nodiscard]] std::size_t count() const noexcept { return done_.size(); }
    /// A new attempt of a step calls the steps inside of it again.
    void forget_after(std::size_t count) { done_.resize(count); }

    /// A retry goes on at the step that was refused, so this run must not take another way. The first reason stays.
    void stop(std::exception_ptr reason) noexcept;
    /// Null unless a step was refused. Then no response of the handler counts.
    [[nodiscard]] const std::exception_ptr& refusal() const noexcept { return refusal_; }

private:
    std::vector<std::string> done_;
    std::exception_ptr refusal_;
};

}  // namespace idempotency
