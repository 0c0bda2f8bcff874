// The warnings about one write.
#include "cautions.hpp"

#include <algorithm>

namespace verify {
namespace {

bool has_several_commits(const Observation& seen) {
    const Changes& changes = seen.before_retry;
    if (!changes.keyed.empty()) {
        return changes.inner_commits > 1;  // steps and hooks commit on purpose, and a key does not delay them
    }
    // Without a key, each copy runs and commits.
    const std::ptrdiff_t runs = std::ranges::count_if(seen.copies(), is_run);
    return changes.commits > std::max<std::ptrdiff_t>(runs, 1);
}

bool has_commit_behind_error(const Observation& seen) {
    return seen.before_retry.commits > 0 && seen.original().result_int() >= 400;
}

/// The database does not show whether the handler had committed the write, or has rolled it back itself.
bool is_rolled_back_by_error(const Observation& seen) {
    const bool is_rolled_back = !seen.before_retry.last_keyed_write.empty() && seen.before_retry.keyed.empty();
    return is_rolled_back && seen.original().result_int() >= 400 && !is_refusal(seen.original());
}

bool has_changed_only_session_twice(const Observation& seen) {
    return seen.written().empty() && !seen.before_retry.sessions.empty() && !seen.during_retry.sessions.empty() &&
           is_successful_run(seen.retry());
}

}  // namespace

Cautions cautions_about(const Observation& seen) {
    Cautions cautions;
    if (has_several_commits(seen)) {
        cautions[Caution::several_commits] = {};
    }
    if (has_commit_behind_error(seen)) {
        Tables tables = seen.before_retry.bookkeeping;
        tables.merge(seen.written());
        cautions[Caution::commit_behind_error] = tables;
    }
    if (is_rolled_back_by_error(seen)) {
        cautions[Caution::rolled_back_by_error] = {seen.before_retry.last_keyed_write};
    }
    if (was_not_kept(seen.retry())) {
        cautions[Caution::response_not_kept] = {};
    }
    if (seen.form_key == FormKey::missing_in_client && !seen.written().empty()) {
        cautions[Caution::key_added_to_form] = {};
    }
    if (has_changed_only_session_twice(seen)) {
        cautions[Caution::session_changed_twice] = seen.during_retry.sessions;
    }
    return cautions;
}

}  // namespace verify
