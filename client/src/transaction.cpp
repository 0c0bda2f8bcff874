// Transactions: when they open and end, and what may run in between.
#include "idempotency/transaction.hpp"

#include <libpq-fe.h>

#include <algorithm>
#include <cctype>
#include <cstdio>
#include <utility>

#include "connection_state.hpp"
#include "pipeline.hpp"

namespace idempotency {
namespace {

/// With this, the server looks twice a second whether the client is still there while a statement runs. A client that has a deadline leaves.
constexpr std::string_view notice_leaving = "SET LOCAL client_connection_check_interval = 500";
constexpr int first_version_that_notices = 140'000;

/// Removes a keyword from the front of a statement.
/// @return whether it was there
bool take(std::string_view& sql, std::string_view keyword) {
    sql.remove_prefix(std::min(sql.find_first_not_of(" \t\r\n"), sql.size()));
    const auto is_letter = [](unsigned char c) { return std::isalpha(c) != 0; };
    const std::string_view word = sql.substr(0, std::ranges::find_if_not(sql, is_letter) - sql.begin());
    const bool is_there = std::ranges::equal(word, keyword, {}, [](unsigned char c) { return std::toupper(c); });
    sql.remove_prefix(is_there ? word.size() : 0);
    return is_there;
}

bool opens_transaction(std::string_view sql) { return take(sql, "BEGIN") || take(sql, "START"); }

bool ends_transaction(std::string_view sql) {
    if (take(sql, "ROLLBACK")) {
        (void)(take(sql, "WORK") || take(sql, "TRANSACTION"));
        return !take(sql, "TO");  // that is a savepoint
    }
    return take(sql, "COMMIT") || take(sql, "END") || take(sql, "ABORT") ||
           (take(sql, "PREPARE") && take(sql, "TRANSACTION"));
}

/// Whether a statement would run after the end of the transaction, and so be committed by itself.
bool goes_on_after_the_end(const std::vector<Statement>& statements) {
    const auto leaves = [](const Statement& one, const Statement& next) {
        return ends_transaction(one.sql) && !opens_transaction(next.sql) && !ends_transaction(next.sql);
    };
    return std::ranges::adjacent_find(statements, leaves) != statements.end();
}

Error transaction_has_ended() {
    return {"25P01", "the transaction has ended before this statement",
            "A statement such as COMMIT or ROLLBACK ended it, and this one would have been committed by itself.",
            "Throw an exception to roll back, and call commit() to commit."};
}

Error deadline_has_passed() {
    return {"57014", "the deadline of the transaction has passed", "Nothing was committed.",
            "Allow more time, or find out in pg_stat_activity which lock the statements wait for."};
}

Error deadline_has_passed_during_commit() {
    return {"08007", "the deadline of the transaction has passed during COMMIT", "It may have been committed.",
            "Check whether it took effect before you run it again."};
}

}  // namespace

struct Transaction::State {
    State(PGconn* to, bool owned, TimePoint limit)
        : connection(to), session(shared_state_of(to)), is_own(owned), deadline(limit) {}

    PGconn* connection;
    std::shared_ptr<ConnectionState> session;
    bool is_own;  ///< opened by begin(), so it ends with this object
    TimePoint deadline;
    std::vector<Statement> queue;
    std::size_t opening = 0;    ///< how many statements in front of the queue only open the transaction
    bool is_expected = false;   ///< a transaction has to be open when the next statement runs
    std::optional<Error> stop;  ///< why nothing can run any more

    [[nodiscard]] bool is_open() const {
        return (is_expected || !is_own) && PQtransactionStatus(connection) != PQTRANS_IDLE;
    }

    void add(Statement statement) {
        check_statement(statement);
        if (!is_own && queue.empty()) {
            is_expected = is_open();
        }
        queue.push_back(std::move(statement));
    }

    std::vector<Rows> flush(bool commits);

private:
    Reply send(std::vector<Statement>& statements);
    void require_complete(const Reply& reply, bool commits);
    [[nodiscard]] bool cure(const Reply& reply, std::vector<Statement>& statements) const;
    [[noreturn]] void stop_with(const Error& reason) {
        if (is_own) {  // else the application may repair its connection and go on
            stop = reason;
        }
        throw Error(reason);
    }
};

/// Whether the server refused a statement for a reason that has nothing to do with the application.
bool Transaction::State::cure(const Reply& reply, std::vector<Statement>& statements) const {
    const std::size_t failed = reply.results.size();
    if (reply.error && failed < statements.size() && statements[failed].sql == notice_leaving) {
        session->can_notice_leaving = false;  // a server on Windows
        statements.erase(statements.begin() + static_cast<std::ptrdiff_t>(failed));
        return true;
    }
    return reply.is_outdated;
}

Reply Transaction::State::send(std::vector<Statement>& statements) {
    // Then all of it is rolled back after an error, and can be sent again. In an open transaction, only the application can repeat what it did.
    const bool is_all = PQtransactionStatus(connection) == PQTRANS_IDLE;
    for (int attempt = 1;; ++attempt) {
        Reply reply = run_pipeline(connection, statements, deadline);
        if (!is_all || attempt == 3 || reply.end != Reply::End::complete || reply.has_committed ||
            !cure(reply, statements)) {
            return reply;
        }
        if (PQtransactionStatus(connection) != PQTRANS_IDLE && !run_command(connection, "ROLLBACK", deadline)) {
            reply.end = deadline == no_deadline ? Reply::End::lost : Reply::End::late;
            return reply;
        }
    }
}

/// Throws if a part of the reply is missing.
void Transaction::State::require_complete(const Reply& reply, bool commits) {
    if (reply.end == Reply::End::late) {
        stop_with(commits ? deadline_has_passed_during_commit() : deadline_has_passed());
    }
    if (reply.end == Reply::End::lost) {
        const std::string reason =
            reply.error && *reply.error->what() != '\0' ? reply.error->what() : message_of(connection);
        stop_with(Error(commits ? "08007" : "08006", "connection lost: " + reason));
    }
}

std::vector<Rows> Transaction::State::flush(bool commits) {
    std::vector<Statement> statements = std::exchange(queue, {});
    const bool opens = std::exchange(opening, 0) > 0;
    if (stop) {
        throw Error(*stop);
    }
    if (std::chrono::steady_clock::now() >= deadline) {
        stop_with(deadline_has_passed());
    }
    const bool has_ended = is_expected && PQtransactionStatus(connection) == PQTRANS_IDLE;
    if ((has_ended && !opens_transaction(statements.front().sql)) || (is_own && goes_on_after_the_end(statements))) {
        stop_with(transaction_has_ended());
    }

    is_expected |= opens;  // also if sending fails: the next statement must not run by itself then
    Reply reply = send(statements);
    require_complete(reply, commits);
    const bool has_failed = reply.error || (commits && reply.last_command == "ROLLBACK");
    is_expected = PQtransactionStatus(connection) != PQTRANS_IDLE || (is_expected && (!commits || has_failed));
    if (reply.error && reply.error->sqlstate() != "25P02") {
        session->last_error = reply.error->sqlstate();  // after a COPY, the server has another one
    }
    if (reply.is_outdated) {
        throw Error("40001", "a prepared statement no longer fits its table", reply.error->what());
    }
    if (reply.error) {
        throw Error(*reply.error);
    }
    if (has_failed) {
        throw Error(session->last_error.empty() ? "25P02" : session->last_error,
                    "the transaction had failed and was rolled back");
    }
    return std::move(reply.results);
}

Transaction::Transaction(PGconn* connection)
    : Transaction(std::make_unique<State>(connection, /*owned=*/false, no_deadline)) {}

Transaction::Transaction(std::unique_ptr<State> state) : state_(std::move(state)) {}

Transaction Transaction::begin(PGconn* connection) { return begin(connection, no_deadline); }

Transaction Transaction::begin(PGconn* connection, TimePoint deadline) {
    auto state = std::make_unique<State>(connection, /*owned=*/true, deadline);
    state->queue.push_back({"BEGIN", {}});
    if (!state->session->at_begin.empty()) {
        state->queue.push_back({state->session->at_begin, {}});
    }
    if (deadline != no_deadline && state->session->can_notice_leaving &&
        PQserverVersion(connection) >= first_version_that_notices) {
        state->queue.push_back({std::string(notice_leaving), {}});
    }
    state->opening = state->queue.size();
    return Transaction(std::move(state));
}

void Transaction::prepare_statements(PGconn* connection, bool prepares) { state_of(connection).prepares = prepares; }

Transaction::~Transaction() {
    State& state = *state_;
    if (!state.session->is_open) {
        return;
    }
    if (state.is_own) {
        // If a flush was cut short, the pipeline is still on: only closing the connection ends the transaction then.
        if (state.is_open() && PQpipelineStatus(state.connection) == PQ_PIPELINE_OFF) {
            run_command(state.connection, "ROLLBACK", state.deadline);
        }
        return;
    }
    // The application commits by itself. If the statement fails, the transaction has failed, and COMMIT rolls back.
    try {
        if (!state.queue.empty()) {
            state.flush(false);
        }
    } catch (const Error& error) {
        std::fprintf(stderr, "idempotency: a queued statement did not run: %s\n", error.sqlstate().c_str());
    } catch (const std::exception& error) {
        std::fprintf(stderr, "idempotency: a queued statement did not run: %s\n", error.what());
    }
}

Rows Transaction::execute(std::string_view sql, std::vector<Parameter> parameters, Format result) {
    state_->add({std::string(sql), std::move(parameters), result});
    return state_->flush(false).back();
}

void Transaction::queue(std::string_view sql, std::vector<Parameter> parameters) {
    state_->add({std::string(sql), std::move(parameters)});
}

void Transaction::commit() {
    State& state = *state_;
    if (!state.stop && !state.is_open() && state.queue.size() == state.opening) {
        state.queue.clear();  // nothing happened in it
        state.opening = 0;
        return;
    }
    state.queue.push_back({"COMMIT", {}});
    state.flush(true);
}

Rows Transaction::execute_and_commit(std::string_view sql, std::vector<Parameter> parameters, Format result) {
    state_->add({std::string(sql), std::move(parameters), result});
    std::vector<Statement>& queue = state_->queue;
    // The server runs the statements of one flush as one transaction, also without BEGIN and COMMIT. Only commands such as SAVEPOINT need these.
    const bool needs_no_block =
        queue.front().sql == "BEGIN" && std::all_of(queue.begin() + 1, queue.end(), [](const Statement& one) {
            return one.sql.starts_with("SELECT ") || one.sql.starts_with("WITH ");
        });
    if (needs_no_block) {
        queue.erase(queue.begin());
    } else {
        queue.push_back({"COMMIT", {}});
    }
    const std::vector<Rows> results = state_->flush(true);
    return results[results.size() - (needs_no_block ? 1 : 2)];
}

PGconn* Transaction::native_handle() {
    if (!state_->queue.empty()) {
        state_->flush(false);
    }
    return state_->connection;
}

std::string Transaction::failure() const {
    const State& state = *state_;
    if (state.stop) {
        return state.stop->sqlstate();
    }
    if (PQstatus(state.connection) != CONNECTION_OK || PQpipelineStatus(state.connection) != PQ_PIPELINE_OFF) {
        return "08006";
    }
    const bool has_failed = PQtransactionStatus(state.connection) == PQTRANS_INERROR;
    return !has_failed ? "" : state.session->last_error.empty() ? "25P02" : state.session->last_error;
}

}  // namespace idempotency
