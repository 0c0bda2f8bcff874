// Follows the transaction of a handler, and the message that ends it.
// Called by open and close, and by the server's callbacks.
#include "http/write_after_rollback.hpp"

#include "citus.hpp"
#include "pg/boundary.hpp"
#include "sqlstates.hpp"

namespace idempotency::write_after_rollback {
namespace {

enum class State { no_handler, in_handler, rolled_back };
State state = State::no_handler;

/// The server resets MessageContext after each message of its client.
MemoryContextCallback end_of_message{};

void on_end_of_message(void*) {
    end_of_message.func = nullptr;
    // A transaction that is open now has begun after the rollback. One that has failed as a whole cannot commit, and
    // has reported its end.
    const bool may_commit_later = IsTransactionBlock() && (IsTransactionState() || IsSubTransaction());
    if (state == State::rolled_back && !may_commit_later) {
        state = State::no_handler;
    }
}

void on_end_of_transaction() {
    if (state == State::no_handler) {
        return;
    }
    state = State::rolled_back;
    if (end_of_message.func == nullptr) {  // else it is registered already
        end_of_message.func = on_end_of_message;
        MemoryContextRegisterResetCallback(MessageContext, &end_of_message);
    }
}

bool has_written() {
    return TransactionIdIsValid(GetTopTransactionIdIfAny()) ||
           (citus::is_installed() && !citus::written_tables().empty());
}

void refuse_write() {
    if (state == State::rolled_back && has_written()) {
        pg::fail(sqlstates::effect_mismatch, "a handler has written after it rolled back its request",
                 "The write would commit without the idempotency key, and a retry would repeat it.",
                 "Roll back to a savepoint of your own instead.");
    }
}

void on_transaction_event(XactEvent event, void*) {
    switch (event) {
        case XACT_EVENT_PRE_COMMIT:
        case XACT_EVENT_PRE_PREPARE:
            pg::guarded(refuse_write);
            break;
        case XACT_EVENT_COMMIT:
        case XACT_EVENT_PREPARE:
            if (state == State::in_handler) {  // it has completed its key with another function than close
                state = State::no_handler;
            }
            on_end_of_transaction();
            break;
        case XACT_EVENT_ABORT:
            on_end_of_transaction();
            break;
        default:
            break;
    }
}

}  // namespace

void watch_transactions() { RegisterXactCallback(on_transaction_event, nullptr); }

void expect_handler(bool runs) noexcept {
    // A procedure has no transaction block, and a background worker has no messages.
    state = runs && IsTransactionBlock() && MessageContext != nullptr ? State::in_handler : State::no_handler;
}

}  // namespace idempotency::write_after_rollback
