// The verdict on one write, from its responses and from the tables that changed.
#pragma once

#include <set>
#include <string>
#include <vector>

#include "message.hpp"
#include "watch.hpp"

namespace verify {

/// From the worst to the best.
enum class Verdict { ran_twice, wrote_outside, replay_differs, refused, not_checked, wrote_nothing, is_protected };

/// Whether somebody has to change the application, or to run the test again.
[[nodiscard]] constexpr bool is_fault(Verdict verdict) { return verdict < Verdict::wrote_nothing; }

struct Observation {
    std::vector<Response> responses;  ///< of the copies that were sent first, and then of the retry
    Changes before_retry;
    Changes during_retry;

    /// The response of the run that had the effect, as far as a client can tell.
    [[nodiscard]] const Response& original() const;
};

struct Finding {
    Verdict verdict;
    std::set<std::string> details;  ///< names of tables, of headers or of statuses, and never their values
};

/// @param ignored_headers in which a replay may differ, besides the usual ones
[[nodiscard]] Finding judge(const Observation& seen, const std::vector<std::string>& ignored_headers);

}  // namespace verify
