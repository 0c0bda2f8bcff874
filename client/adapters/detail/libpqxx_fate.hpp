// The fate of a transaction of the handler and of its savepoints, which decides whether a hook runs.
#pragma once

#include <libpq-fe.h>

#include <algorithm>
#include <cstddef>
#include <string_view>
#include <vector>

namespace idempotency::libpqxx::detail {

class Fate {
public:
    [[nodiscard]] bool is_open() const noexcept { return is_open_; }

    void end(bool has_committed) noexcept {
        is_open_ = false;
        has_committed_ = has_committed;
    }

    /// @return the number of a hook that belongs to the innermost savepoint
    [[nodiscard]] std::size_t add_hook() {
        is_undone_.push_back(false);
        return is_undone_.size() - 1;
    }

    [[nodiscard]] bool keeps(std::size_t hook) const { return has_committed_ && !is_undone_[hook]; }

    /// Follows the savepoints. A result does not name its savepoint, so RELEASE and ROLLBACK TO end the innermost one, as
    /// they do for a pqxx::subtransaction.
    void see(const PGresult* result) {
        const std::string_view tag = PQcmdStatus(const_cast<PGresult*>(result));
        if (tag == "SAVEPOINT") {
            first_hooks_.push_back(is_undone_.size());
        }
        if (first_hooks_.empty()) {
            return;
        }
        if (tag == "ROLLBACK") {
            std::fill(is_undone_.begin() + static_cast<std::ptrdiff_t>(first_hooks_.back()), is_undone_.end(), true);
        }
        if (tag == "ROLLBACK" || tag == "RELEASE") {
            first_hooks_.pop_back();
        }
    }

private:
    bool is_open_ = true;
    bool has_committed_ = false;
    std::vector<bool> is_undone_;           ///< by the number of a hook
    std::vector<std::size_t> first_hooks_;  ///< of each open savepoint
};

}  // namespace idempotency::libpqxx::detail
