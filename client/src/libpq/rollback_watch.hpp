// Notices a ROLLBACK that undoes more than its sender's work.
// Fed with the result of each statement on a connection, also of those that the application sends with libpq.
#pragma once

#include <libpq-fe.h>

#include <string_view>

namespace idempotency {

/// PostgreSQL ignores a BEGIN inside of a transaction. A helper that sends BEGIN and later ROLLBACK therefore also undoes the statements from
/// before its BEGIN. This class counts how often that happens.
class RollbackWatch {
public:
    /// @param tag the command tag of a statement that succeeded
    void see_command(std::string_view tag) noexcept;

    /// Call it between statements. ROLLBACK TO has the same tag as ROLLBACK, and only the status tells them apart.
    void see_status(PGTransactionStatusType status) noexcept;

    [[nodiscard]] unsigned losses() const noexcept { return losses_; }

private:
    /// The transaction that is open.
    struct Block {
        bool is_open = false;
        bool has_work = false;         ///< a statement ran in it
        bool has_inner_begin = false;  ///< a BEGIN came after that statement
        bool may_have_ended = false;   ///< there was a ROLLBACK or a ROLLBACK TO
    };

    void end_without_commit() noexcept;

    Block block_;
    unsigned losses_ = 0;
};

}  // namespace idempotency
