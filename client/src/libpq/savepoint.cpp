// Inner transactions: Transaction::begin on the connection of a request sets a savepoint.
#include <algorithm>

#include "request_ids.hpp"
#include "transaction_state.hpp"

namespace idempotency {

void RequestScope::note_statements_at(std::size_t level) noexcept {
    for (std::size_t inner = level; inner < savepoints.size(); ++inner) {
        savepoints[inner].has_foreign_work = true;
    }
}

void Transaction::State::open_savepoint(const std::shared_ptr<RequestScope>& request) {
    State& outermost = *request->outermost;
    outermost.flush_queue();  // these statements came first, and must stay if this transaction rolls back
    outer = request;
    level = request->savepoints.size() + 1;
    deadline = std::min(deadline, outermost.deadline);
    is_expected = true;
    // At once, since the application can go on with libpq.
    add({"SAVEPOINT " + savepoint_name(level), {}});
    flush(false);
    request->savepoints.emplace_back();
    has_savepoint = true;
}

void Transaction::State::release_savepoint() {
    const std::shared_ptr<RequestScope> request = outer->lock();
    if (request && request->savepoints.size() != level) {
        request->is_doomed = true;  // RELEASE would also commit the transaction inside of this one
    }
    try {
        if (PQtransactionStatus(connection) == PQTRANS_INERROR && queue.empty()) {
            throw Error(session->last_error.empty() ? "25P02" : session->last_error,
                        "the transaction had failed and was rolled back");
        }
        queue.push_back({"RELEASE " + savepoint_name(level), {}});
        flush(false);  // throws if the request has ended
    } catch (const Error&) {
        roll_back_savepoint();  // as a COMMIT that fails does
        throw;
    }
    request->savepoints.pop_back();
    request->has_inner_commit = true;
    has_savepoint = false;
    --level;
}

void Transaction::State::roll_back_savepoint() noexcept {
    has_savepoint = false;
    queue.clear();
    const std::shared_ptr<RequestScope> request = outer->lock();
    if (!request) {
        return;  // the connection may serve somebody else by now
    }
    const bool is_innermost = request->savepoints.size() == level;
    if (!is_innermost || request->savepoints.back().has_foreign_work) {
        request->is_doomed = true;
        return;
    }
    request->savepoints.pop_back();
    try {
        stop = transaction_has_ended();
        const std::string name = savepoint_name(level);
        const std::vector<Statement> undo{{"ROLLBACK TO " + name, {}}, {"RELEASE " + name, {}}};
        const Reply reply = run_pipeline(connection, undo, request->outermost->deadline);
        request->is_doomed |= reply.end != Reply::End::complete || reply.error;
        session->rollbacks.see_status(PQtransactionStatus(connection));
    } catch (const std::exception&) {
        request->is_doomed = true;
    }
}

}  // namespace idempotency
