// Keeps the library's data about a connection up to date. libpq tells us about each result, including the results of
// the application's own statements.
#include "connection_state.hpp"

#include <libpq-events.h>

#include <new>
#include <string_view>

#include "socket.hpp"
#include "transaction_state.hpp"

namespace idempotency {
namespace {

/// 25P02 only says that an earlier statement of the transaction has failed.
constexpr std::string_view failed_before = "25P02";

/// Whether the error can mean that our cached SQL for checking deferred constraints is outdated, for example because a
/// privilege was revoked (42501). A 42501 with a CONTEXT field does not count, because it comes from inside a deferred
/// trigger.
bool outdates_checks(std::string_view sqlstate, const PGresult* result) {
    const bool is_of_trigger = sqlstate == "42501" && PQresultErrorField(result, PG_DIAG_CONTEXT) != nullptr;
    return detail::outdates_deferred_checks(sqlstate) && !is_of_trigger;
}

void note_result(PGconn* connection, const PGresult* result, ConnectionState& state) {
    ++state.results;
    state.may_be_in_row_mode |= PQpipelineStatus(connection) == PQ_PIPELINE_OFF;
    if (PQpipelineStatus(connection) == PQ_PIPELINE_OFF) {
        allow_slow_reader(connection, PQresultStatus(result) == PGRES_COPY_IN);  // until the result of that COPY
    }
    const std::string_view command = PQcmdStatus(const_cast<PGresult*>(result));
    if (state.request && state.request->is_in_keyed_handler && PQpipelineStatus(connection) == PQ_PIPELINE_OFF) {
        state.request->guard_libpq(connection, command);
    }
    if (PQresultStatus(result) == PGRES_FATAL_ERROR) {
        const char* const sqlstate = PQresultErrorField(result, PG_DIAG_SQLSTATE);
        if (sqlstate != nullptr && sqlstate != failed_before) {
            state.last_error = sqlstate;
            state.pool.has_refused_write |= state.last_error == "25006";
        }
        if (sqlstate != nullptr && outdates_checks(sqlstate, result)) {
            state.deferred_checks.reset();
        }
        return;
    }
    if (command == "SET CONSTRAINTS" && state.request && !state.request->savepoints.empty()) {
        state.request->savepoints.back().has_set_constraints = true;
    }
    state.rollbacks.see_command(command);
    // An application may clean a connection before it reuses it, which drops our prepared statements. If that happens
    // in one of our pipelines, we learn of it when the next statement fails.
    if (PQpipelineStatus(connection) == PQ_PIPELINE_OFF && (command == "DISCARD ALL" || command == "DEALLOCATE ALL")) {
        state.forget_prepared();
    }
}

int on_connection_event(PGEventId event, void* info, void*);

std::shared_ptr<ConnectionState>* known_state(const PGconn* connection) {
    return static_cast<std::shared_ptr<ConnectionState>*>(PQinstanceData(connection, on_connection_event));
}

int on_connection_event(PGEventId event, void* info, void*) {
    if (event == PGEVT_RESULTCREATE) {
        const auto& [connection, result] = *static_cast<PGEventResultCreate*>(info);
        if (const auto* const state = known_state(connection)) {
            note_result(connection, result, **state);
        }
    } else if (event == PGEVT_CONNRESET) {
        if (const auto* const state = known_state(static_cast<PGEventConnReset*>(info)->conn)) {
            (*state)->forget_prepared();
            (*state)->was_reset = true;
        }
    } else if (event == PGEVT_CONNDESTROY) {
        const std::unique_ptr<std::shared_ptr<ConnectionState>> state(
            known_state(static_cast<PGEventConnDestroy*>(info)->conn));
        if (state) {
            (*state)->is_open = false;
        }
    }
    return 1;
}

}  // namespace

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

const std::shared_ptr<ConnectionState>& shared_state_of(PGconn* connection) {
    if (const auto* const state = known_state(connection)) {
        return *state;
    }
    auto state = std::make_unique<std::shared_ptr<ConnectionState>>(std::make_shared<ConnectionState>());
    if (PQregisterEventProc(connection, on_connection_event, "idempotency", nullptr) == 0 ||
        PQsetInstanceData(connection, on_connection_event, state.get()) == 0) {
        throw std::bad_alloc();
    }
    return *state.release();
}

std::string message_of(const PGconn* connection) {
    std::string message = PQerrorMessage(connection);
    message.erase(message.find_last_not_of('\n') + 1);
    return message;
}

}  // namespace idempotency
