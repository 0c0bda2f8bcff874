// Records whether a handler's transaction and its savepoints have committed, which decides whether a hook runs.
// It is not part of the interface.
#pragma once

#include <cstddef>
#include <string_view>
#include <vector>

#include "idempotency/core/export.hpp"

namespace idempotency::libpqxx::detail {

class IDEMPOTENCY_EXPORT TransactionOutcome {
public:
    [[nodiscard]] bool is_open() const noexcept { return is_open_; }

    void end(bool has_committed) noexcept {
        is_open_ = false;
        has_committed_ = has_committed;
    }

    /// Adds a hook to the innermost savepoint.
    /// @return the number of the hook, for keeps()
    [[nodiscard]] std::size_t add_hook();

    [[nodiscard]] bool keeps(std::size_t hook) const;

    /// Tracks the handler's savepoints, to learn which hooks a ROLLBACK TO has cancelled. A command tag does not name
    /// its savepoint, so we assume that RELEASE and ROLLBACK TO end the innermost one, as with a pqxx::subtransaction.
    /// @param tag the command tag of a statement that the handler has run
    void see(std::string_view tag);

private:
    bool is_open_ = true;
    bool has_committed_ = false;
    std::vector<bool> is_undone_;           ///< whether each hook was rolled back, by its number
    std::vector<std::size_t> first_hooks_;  ///< the number of the first hook of each open savepoint
};

}  // namespace idempotency::libpqxx::detail
