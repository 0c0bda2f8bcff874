// The facts about one write: its responses, and the tables that changed.
#pragma once

#include <span>
#include <vector>

#include "form.hpp"
#include "message.hpp"
#include "watch.hpp"

namespace verify {

[[nodiscard]] bool is_replay(const Response& response);

/// It stands for a replay, and differs by design.
[[nodiscard]] bool withholds_secret(const Response& response);

/// It stands for the replay of a response with own commits that could not be stored.
[[nodiscard]] bool was_not_kept(const Response& response);

/// Whether it may come from the handler, and not from a look at the key.
[[nodiscard]] bool is_run(const Response& response);
[[nodiscard]] bool is_successful_run(const Response& response);

/// A 5xx, or an error about the key. Tests send bad requests on purpose, so most 4xx are no fault.
[[nodiscard]] bool is_refusal(const Response& response);

/// GraphQL reports a failure with the status 200.
[[nodiscard]] bool has_graphql_errors(const Response& response);

struct Observation {
    std::vector<Response> responses;  ///< of the copies that were sent first, and then of the retry
    Changes before_retry;
    Changes during_retry;
    FormKey form_key = FormKey::not_needed;

    [[nodiscard]] std::span<const Response> copies() const { return {responses.data(), responses.size() - 1}; }
    [[nodiscard]] const Response& retry() const { return responses.back(); }

    /// The response of the run that had the effect, as far as a client can tell.
    [[nodiscard]] const Response& original() const;

    [[nodiscard]] bool has_own_commits() const { return before_retry.has_own_commits || during_retry.has_own_commits; }

    /// The tables that changed without the key or its mark, apart from sessions.
    [[nodiscard]] Tables outside() const;

    /// The tables of outside(), and the tables that changed with the key or its mark.
    [[nodiscard]] Tables written() const;
};

}  // namespace verify
