// The warnings about one write. Each can be harmless, so none of them fails a run.
#pragma once

#include <map>

#include "observation.hpp"

namespace verify {

enum class Caution {
    several_commits,
    commit_behind_error,
    rolled_back_by_error,
    response_not_kept,
    key_added_to_form,
    session_changed_twice
};

/// Each one has the tables that it is about, if they tell the reader something.
using Cautions = std::map<Caution, Tables>;

[[nodiscard]] Cautions cautions_about(const Observation& seen);

}  // namespace verify
