// Follows the savepoints of a transaction, to know which of its hooks were rolled back.
#include "idempotency/detail/transaction_outcome.hpp"

#include <algorithm>

namespace idempotency::libpqxx::detail {

std::size_t TransactionOutcome::add_hook() {
    is_undone_.push_back(false);
    return is_undone_.size() - 1;
}

bool TransactionOutcome::keeps(std::size_t hook) const { return has_committed_ && !is_undone_[hook]; }

void TransactionOutcome::see(std::string_view tag) {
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

}  // namespace idempotency::libpqxx::detail
