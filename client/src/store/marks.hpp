// The SQL that marks a key, for a handler with own commits.
#pragma once

#include <chrono>
#include <string>

#include "idempotency/service.hpp"
#include "installation.hpp"

namespace idempotency::store {

/// The statements that mark a claimed key, for a handler with own commits. own_commits::MarkSql describes them.
struct Marks {
    std::string first;
    std::string commit;
    std::string commit_with_effect;
    std::string recover;
    /// Marks the key even without a write. It passes the claim as query parameters, whereas the texts above have the
    /// claim pasted in.
    protocol::Query always;
    std::chrono::seconds takeover_time;  ///< after this time, a retry can take a key without a mark
};

[[nodiscard]] Marks marks_of(const Installation& installation, const std::string& claim);

}  // namespace idempotency::store
