// Follows the transactions of a connection by the tags of its commands.
#include "rollback_watch.hpp"

namespace idempotency {

void RollbackWatch::see_command(std::string_view tag) noexcept {
    if (tag == "BEGIN" || tag == "START TRANSACTION") {
        if (block_.may_have_ended) {
            end_without_commit();
        }
        block_.has_inner_begin |= block_.has_work;
        block_.is_open = true;
    } else if (tag == "COMMIT") {
        block_ = {};
    } else if (tag == "ROLLBACK") {
        block_.may_have_ended = true;
    } else if (!tag.empty() && tag != "SET" && tag != "SAVEPOINT") {
        block_.has_work = block_.is_open;
    }
}

void RollbackWatch::see_status(PGTransactionStatusType status) noexcept {
    if (status == PQTRANS_IDLE) {
        end_without_commit();
    } else if (status == PQTRANS_INTRANS || status == PQTRANS_INERROR) {
        block_.is_open = true;
        block_.may_have_ended = false;
    }
}

void RollbackWatch::end_without_commit() noexcept {
    losses_ += block_.has_inner_begin ? 1 : 0;
    block_ = {};
}

}  // namespace idempotency
