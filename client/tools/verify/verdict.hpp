// The verdict on one write, from its responses and from the tables that changed.
#pragma once

#include <set>
#include <string>
#include <vector>

#include "observation.hpp"

namespace verify {

/// From the worst to the best.
enum class Verdict {
    ran_twice,
    wrote_outside,
    not_marked,
    replay_differs,
    no_form_key,
    refused,
    not_checked,
    wrote_nothing,
    runs_again,
    is_protected
};

/// Whether somebody has to change the application, or to run the test again.
[[nodiscard]] constexpr bool is_fault(Verdict verdict) { return verdict < Verdict::wrote_nothing; }

struct Finding {
    Verdict verdict;
    std::set<std::string> details;  ///< names of tables, of headers or of statuses, and never their values
};

/// @param ignored_headers in which a replay may differ, besides the usual ones
[[nodiscard]] Finding judge(const Observation& seen, const std::vector<std::string>& ignored_headers);

}  // namespace verify
