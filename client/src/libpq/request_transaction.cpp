// The transaction of a request, from borrowing its connection to returning it.
#include "request_transaction.hpp"

#include <memory>
#include <utility>

#include "store/queries.hpp"

namespace idempotency {
namespace {

ConnectionState& session_of(const Transaction& transaction) noexcept {
    return *TransactionAccess::state(transaction).session;
}

/// Releases the session's advisory locks, because after an error the handler's own unlock statement fails or is
/// refused. Otherwise the next request that needs one of these locks would wait forever.
void release_locks_after_error(const TransactionAccess::State& state) noexcept {
    const ConnectionState& session = *state.session;
    const bool has_failed = state.is_expected || !session.last_error.empty();
    if (session.request->has_advisory_lock && has_failed && session.is_open &&
        PQpipelineStatus(state.connection) == PQ_PIPELINE_OFF) {
        state.clean_up("SELECT pg_catalog.pg_advisory_unlock_all()");
    }
}

/// Throws if the handler has failed only because it runs inside of our transaction. For example, SET TRANSACTION raises
/// 25001 because our claim came first, and a procedure that commits raises 2D000. The handler's response to such an
/// error must not be stored.
void require_no_error_of_ours(std::string_view sqlstate) {
    if (sqlstate == "25001" || sqlstate == "2D000") {
        throw ProgramError(
            "a statement of the handler needs a transaction of its own, such as SET TRANSACTION or a procedure that"
            " commits. Choose the isolation level in StageOptions::at_begin, and let no procedure commit.");
    }
}

}  // namespace

RequestTransaction::RequestTransaction(ConnectionSource& source)
    : source_(source), transaction_(TransactionAccess::without_connection()) {
    replace_state({});
}

/// The state keeps its address, because connect() runs inside of its functions.
void RequestTransaction::replace_state(TransactionAccess::State state) noexcept {
    state.connect = [this] { connect(); };
    *TransactionAccess::state(transaction_) = std::move(state);
}

PGconn* RequestTransaction::borrow(TimePoint deadline) {
    PGconn* const connection = borrowed_.emplace(source_, deadline).connection;
    make_ready(connection, deadline);
    return connection;
}

void RequestTransaction::begin(TimePoint deadline) {
    replace_state(std::move(*TransactionAccess::State::begin(borrow(deadline), deadline)));
    const auto& state = TransactionAccess::state(transaction_);
    std::shared_ptr<RequestScope>& request = state->session->request;
    // If the connection already has a request, this is a nested request: a handler has called Stage::handle, and the
    // ConnectionSource has returned the handler's own connection.
    if (!request) {
        request = std::make_shared<RequestScope>();
        request->outermost = state.get();
    }
}

void RequestTransaction::defer(std::function<void()> open) { deferred_ = std::move(open); }

void RequestTransaction::rethrow_failed_begin() const {
    if (failed_begin_) {
        std::rethrow_exception(failed_begin_);
    }
}

void RequestTransaction::connect() {
    rethrow_failed_begin();  // or a handler that catches the exception would go on without StageOptions::at_begin
    if (!deferred_) {        // for a hook
        replace_state({borrow(no_deadline), /*owned=*/true, no_deadline});
        return;
    }
    try {
        std::exchange(deferred_, nullptr)();
    } catch (...) {
        give_back();
        failed_begin_ = std::current_exception();
        throw;
    }
}

void RequestTransaction::give_back() noexcept {
    TransactionAccess::State& state = *TransactionAccess::state(transaction_);
    const bool ends_request = state.session && state.session->request && state.session->request->outermost == &state;
    if (ends_request) {
        state.session->request->is_in_keyed_handler = false;
    }
    if (state.connection != nullptr && state.session->is_open) {
        if (ends_request && state.session->request->was_cut) {
            // guard_libpq() has shut the socket down. Read from it, so that libpq marks the connection as bad, and a
            // pool that checks PQstatus does not reuse it.
            PQconsumeInput(state.connection);
        }
        state.roll_back();
    }
    if (ends_request) {
        release_locks_after_error(state);
        state.session->request.reset();
    }
    replace_state({});
    deferred_ = nullptr;
    failed_begin_ = nullptr;
    borrowed_.reset();
}

void RequestTransaction::enter_handler(bool holds_key, std::vector<std::function<void()>>& hooks) {
    session_of(transaction_).request->holds_key |= holds_key;
    if (is_outermost()) {
        session_of(transaction_).request->is_in_keyed_handler = holds_key;
        session_of(transaction_).request->hooks = &hooks;
    }
    // BEGIN and SAVEPOINT normally stay queued until the handler's first statement. With the application's own pool,
    // the handler can use the connection directly and bypass that queue, so send them now.
    if (!has_our_pool()) {
        TransactionAccess::state(transaction_)->flush_queue();
    }
    session_of(transaction_).last_error.clear();
    activity_before_ = activity();
}

void RequestTransaction::leave_handler(const Operation& operation, int status, protocol::Seen& seen) {
    TransactionAccess::State& state = *TransactionAccess::state(transaction_);
    const ConnectionState& session = *state.session;
    RequestScope& request = *session.request;
    // The handler may have left the end of PostgreSQL's last reply unread. Read it now, because only that message
    // (ReadyForQuery) tells libpq whether the transaction has failed.
    read_end_of_reply(state.connection, state.deadline);
    request.commit_forbidden |= request.savepoints.size() > state.level;
    seen.has_statement = activity() != activity_before_;
    seen.failure = transaction_.failure();
    if (!session.last_error.empty()) {
        // Report only the last error. An error aborts the transaction, so the handler got past any earlier error by
        // rolling back to a savepoint. We treat such an error as handled.
        seen.sqlstates = {session.last_error};
    }
    if (request.holds_key && store::is_final_error_of(operation, status)) {
        require_no_error_of_ours(session.last_error);
    }
    seen.has_inner_commit = request.has_inner_commit;
    if (is_outermost()) {
        request.is_in_keyed_handler = false;
        // If the work is to commit, undo the handler's read-only mode and role, so that we can store the response. In
        // any other case, the rollback undoes them.
        const bool keeps_work = status < 400 && seen.failure.empty();
        if (keeps_work && request.has_set_read_only) {
            state.end_read_only();
        }
        if (keeps_work && request.has_set_role) {
            state.end_role();
        }
    }
}

bool RequestTransaction::is_outermost() const noexcept {
    return session_of(transaction_).request->outermost == &TransactionAccess::state(transaction_);
}

unsigned RequestTransaction::activity() const noexcept {
    return TransactionAccess::state(transaction_).uses + session_of(transaction_).results;
}

}  // namespace idempotency
