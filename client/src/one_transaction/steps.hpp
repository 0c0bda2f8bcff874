// Tracks the steps of one run of a handler: which steps are done, and whether a failure has stopped the remaining ones.
#pragma once

#include <cstddef>
#include <exception>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "idempotency/http.hpp"

namespace idempotency {

/// Thrown when idempotency_open or idempotency_close has refused a step. The client gets `response`.
struct StepRefused {
    http::Response response;
};

class Steps {
public:
    /// @throws the reason why this step must not run
    void admit(std::string_view name);

    void add_done(std::string name) { done_.push_back(std::move(name)); }
    [[nodiscard]] const std::vector<std::string>& names() const noexcept { return done_; }
    [[nodiscard]] std::size_t count() const noexcept { return done_.size(); }
    /// Forgets all but the first `count` completed steps. A step's code can call other steps. Before we repeat a step,
    /// we pass the count() from its start, so that those nested steps can run again.
    void forget_after(std::size_t count) { done_.resize(count); }

    /// Notes the status of a Problem that a step has stored. A response with that status is final, like the step.
    void add_stored_problem(int status) { stored_problems_.insert(status); }
    [[nodiscard]] bool has_refused_with(int status) const { return stored_problems_.contains(status); }

    /// Lets no further step run, after a step was refused or has failed temporarily. A retry will continue at that
    /// step, so the handler must not catch the error and run other steps in its place. Only the first reason is kept.
    void stop(std::exception_ptr reason) noexcept;
    /// The reason given to stop(), or null. Once there is a reason, the handler's response no longer counts.
    [[nodiscard]] const std::exception_ptr& refusal() const noexcept { return refusal_; }

private:
    std::vector<std::string> done_;
    std::set<int> stored_problems_;
    std::exception_ptr refusal_;
};

}  // namespace idempotency
