// The transaction of a keyed request on a borrowed connection: our statements, and what the handler does between them.
#pragma once

#include <algorithm>
#include <exception>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "idempotency/protocol.hpp"
#include "checks.hpp"
#include "idempotency/detail/local_settings.hpp"
#include "idempotency/detail/usage_error.hpp"
#include "pipeline.hpp"
#include "watch.hpp"

namespace idempotency::libpqxx::detail {

/// We begin the transaction behind the back of libpqxx, so the handler can still open its own transactions.
class Session {
public:
    /// The savepoint of a Work that comes before any other statement of the handler. It is set together with the claim.
    static constexpr const char* first_savepoint = "idempotency_libpqxx_first_work";

    Session(std::shared_ptr<pqxx::connection> loan, std::shared_ptr<KnownChecks> checks,
            std::shared_ptr<const LocalSettings> local_settings)
        : loan_(std::move(loan)), checks_(std::move(checks)), local_settings_(std::move(local_settings)) {
        watch_.emplace(*loan_, *this);
        prepared_ = Prepared::of(watch_->raw());
        allow_reconnecting(*loan_, false);
    }
    Session(const Session&) = delete;
    Session& operator=(const Session&) = delete;
    ~Session() { allow_reconnecting(*loan_, true); }

    [[nodiscard]] const std::shared_ptr<pqxx::connection>& loan() const noexcept { return loan_; }

    // --- Our statements. They throw Error.

    void set_timeouts(std::chrono::milliseconds timeout, std::chrono::milliseconds commit_timeout) noexcept {
        timeout_ = timeout;
        commit_timeout_ = commit_timeout;
    }

    /// BEGIN travels with the first query.
    void begin() {
        require_idle(watch().raw());
        prepared_->begin_request();
        checks_.find_once(watch().raw());
    }

    void command(protocol::Command command) {
        if (command.sql != std::exchange(sent_ahead_, "")) {
            query({std::move(command.sql), std::move(command.values)});
        }
    }

    protocol::Values query(protocol::Query query) {
        Pipeline pipeline(watch().raw(), *prepared_, query.commits ? commit_timeout_ : timeout_);
        if (!std::exchange(has_begun_, true)) {
            pipeline.add({"BEGIN"});
        }
        const bool commits = query.commits;
        sent_ahead_ = std::move(query.next_command);
        const std::size_t own = pipeline.add(std::move(query));
        if (commits) {
            return first_row(commit_behind(pipeline).at(own));
        }
        const auto run = [&] { return sent_ahead_.empty() ? pipeline.run("08006") : prepare_handler_behind(pipeline); };
        // After the claim, it is the handler that has made the transaction read-only.
        return first_row((start_ ? run() : discarding_if_read_only(watch().raw(), run)).at(own));
    }

    void commit() {
        Pipeline pipeline(watch().raw(), *prepared_, commit_timeout_);
        commit_behind(pipeline);
    }

    /// Rolls back what is open. From then on the connection is an ordinary one.
    void end() noexcept {
        is_in_handler_ = false;
        if (!watch_) {
            return;
        }
        PGconn* const raw = watch_->raw();
        if (has_work_ || may_keep_lock_) {
            watch_->cut();
        }
        if (has_begun_ && (is_refused() || PQtransactionStatus(raw) != PQTRANS_IDLE)) {
            // After a cut, this shows the pool that the connection is closed.
            try {
                execute_text(raw, "ROLLBACK", timeout_);
            } catch (const std::exception&) {
                discard(raw);
            }
        }
        watch_.reset();
    }

    // --- The handler.

    /// @throws Error, and ProgramError if deferred constraints cannot be checked
    void enter_handler() {
        checks_.begin(watch().raw(), start().needs_checks);
        is_in_handler_ = true;
    }

    /// @throws ProgramError if the request has to fail
    [[nodiscard]] protocol::Seen leave_handler() {
        is_in_handler_ = false;
        if (has_work_) {
            note_refusal(
                "a libpqxx::Work was still open when its handler returned. End it first, or set atomic = false.");
        }
        throw_refusal();
        finish_copy(watch().raw());
        if (watch().is_lost()) {
            seen_.has_statement = true;
            seen_.failure = "08006";
        } else if (has_failed()) {
            seen_.failure = last_error();
        }
        return seen_;
    }

    /// Undoes the role and the timeout that the handler has set in a pqxx::nontransaction. They would last for the
    /// request, and could stop our own statements.
    /// @throws Error, also for a deferred constraint
    void end_settings() {
        if (!has_bare_statement_) {
            return;
        }
        const char* const sql =
            "SELECT pg_catalog.current_setting('role'), pg_catalog.set_config('statement_timeout', $1, true)";
        if (query({sql, {start().statement_timeout}}).at(0) == start().role) {
            return;
        }
        if (const std::string check = check_statement(); !check.empty()) {
            try {
                // Deferred triggers run with the role of the handler, and have as much time as in a commit.
                execute(watch().raw(), {check}, commit_timeout_);
            } catch (const Error& error) {
                checks_.see_error(error.sqlstate());
                throw;
            }
        }
        query({"SELECT pg_catalog.set_config('role', $1, true)", {start().role}});
    }

    /// Rethrows a handler's exception as the protocol needs it, with the SQLSTATE that libpqxx may have dropped.
    [[noreturn]] void throw_for(const std::exception_ptr& exception) {
        is_in_handler_ = false;
        throw_refusal();
        const std::optional<std::string> message = database_message_in(exception);
        if (message && watch().is_lost()) {
            throw Error("08006", *message);
        }
        if (message && has_wrong_parameters_ && last_error() == "08P01") {
            // The message of libpqxx includes the error's context, which can quote the parameters.
            throw idempotency::detail::wrong_parameters("the parameters of a statement do not match its placeholders");
        }
        if (message && !seen_.sqlstates.empty()) {
            throw Error(seen_.sqlstates.back(), *message);
        }
        std::rethrow_exception(exception);
    }

    /// Fails the request, even if the handler catches the exception.
    [[noreturn]] void refuse(const char* reason) {
        note_refusal(reason);
        throw ProgramError(reason);
    }

    [[nodiscard]] bool is_refused() const noexcept { return refusal_ != nullptr; }

    // --- The transactions of the handler.

    void require_no_work() {
        if (has_work_) {
            refuse(
                "a keyed request has one connection, and a libpqxx::Work is open on it. Pass that transaction on, or"
                " end it first, or set atomic = false.");
        }
    }

    /// @return the values of the local settings if the Work can use first_savepoint
    [[nodiscard]] std::optional<protocol::Values> begin_work() {
        require_no_work();
        if (has_failed() && !has_temporary_error()) {
            refuse(why_it_cannot_go_on());
        }
        // PostgreSQL cannot undo SET CONSTRAINTS for two constraints that have one name and different modes.
        if (has_set_constraints_) {
            refuse(
                "SET CONSTRAINTS lasts until a keyed request ends, so no other transaction can follow it. "
                "Set atomic = false.");
        }
        has_work_ = true;
        if (std::exchange(seen_.has_statement, true)) {
            return std::nullopt;
        }
        return std::move(start().local_settings);
    }

    /// The statement that checks the deferred constraints of a Work, with its semicolon. It can be empty.
    [[nodiscard]] std::string check_of_work() {
        const std::string check = check_statement();
        is_checking_ = !check.empty();
        return is_checking_ ? check + "; " : "";
    }

    void end_work(bool has_committed) noexcept {
        has_work_ = is_checking_ = false;
        has_set_constraints_ &= has_committed;
        has_bare_write_ &= !has_committed;
        seen_.has_inner_commit |= has_committed;
    }

    [[nodiscard]] const LocalSettings& local_settings() const noexcept { return *local_settings_; }

    /// Notes that the commit of a Work has set this local setting back.
    void see_undo(std::string_view name) noexcept { plain_set_.see_undo(name); }

    /// The cheapest SQL that runs this query, for libpqxx to send.
    [[nodiscard]] std::string prepared(const std::string& sql) {
        try {
            const std::string* const name = watch_ ? prepared_->name_of(watch_->raw(), sql, timeout_) : nullptr;
            return name != nullptr ? "EXECUTE " + *name : sql;
        } catch (const Error&) {
            return sql;  // the plain SQL fails too, but with an exception of libpqxx
        }
    }

    /// Cuts the connection, so that nothing of this attempt can commit.
    void cut() const noexcept {
        if (watch_) {
            watch_->cut();
        }
    }

private:
    friend class Watch<Session>;

    /// The state of the transaction before the handler.
    struct Start {
        bool needs_checks;
        std::string role;
        std::string statement_timeout;
        protocol::Values local_settings;
    };

    /// @throws std::bad_optional_access after end()
    [[nodiscard]] const Watch<Session>& watch() const { return watch_.value(); }
    /// @throws std::bad_optional_access before the key is claimed
    [[nodiscard]] Start& start() { return start_.value(); }

    /// Runs the pipeline together with the statements that have to come before a handler.
    std::vector<Result> prepare_handler_behind(Pipeline& pipeline) {
        pipeline.add({sent_ahead_});
        pipeline.add({std::string("SAVEPOINT ") + first_savepoint});
        pipeline.add({"SELECT pg_catalog.pg_backend_pid()::pg_catalog.text, (" + checks_.question() +
                      ")::pg_catalog.text, pg_catalog.current_setting('role'),"
                      " pg_catalog.current_setting('statement_timeout')" +
                      local_settings_->columns()});
        try {
            std::vector<Result> results = pipeline.run("08006");
            const protocol::Values row = first_row(results.back());
            prepared_->see_process(watch().raw(), row.at(0).value());
            start_ = Start{.needs_checks = row.at(1) == "true",
                           .role = row.at(2).value(),
                           .statement_timeout = row.at(3).value(),
                           .local_settings = {row.begin() + 4, row.end()}};
            return results;
        } catch (const Error& error) {
            checks_.see_error(error.sqlstate());
            throw;
        }
    }

    static std::vector<Result> commit_behind(Pipeline& pipeline) {
        pipeline.add({"COMMIT"});
        std::vector<Result> results = pipeline.run("08007");
        if (std::string_view(PQcmdStatus(results.back().get())) != "COMMIT") {
            throw Error("25P02", "the server has answered COMMIT with a rollback");
        }
        return results;
    }

    [[nodiscard]] std::string check_statement() {
        if (watch_ && checks_.are_missing(watch_->raw())) {
            refuse(idempotency::detail::deferred_checks_are_missing());
        }
        return checks_.statement(has_set_constraints_);
    }

    /// The message of a database exception, which can also be nested in another exception.
    // NOLINTNEXTLINE(misc-no-recursion): no deeper than the handler has nested its exceptions
    static std::optional<std::string> database_message_in(const std::exception_ptr& exception) {
        try {
            std::rethrow_exception(exception);
        } catch (const pqxx::failure& failure) {
            return failure.what();
        } catch (const std::nested_exception& outer) {
            return outer.nested_ptr() ? database_message_in(outer.nested_ptr()) : std::nullopt;
        } catch (...) {
            return std::nullopt;
        }
    }

    void see(const PGresult* result) {
        if (!is_in_handler_) {
            return;
        }
        seen_.has_statement = true;
        const std::string_view tag = PQcmdStatus(const_cast<PGresult*>(result));
        const std::string sqlstate = field(result, PG_DIAG_SQLSTATE);
        checks_.see_command(tag);
        look_for_plain_set(tag);
        // The error of a deferred trigger has a context. An error without a context comes from our own statement.
        if (is_checking_ && checks_.see_error(sqlstate) && field(result, PG_DIAG_CONTEXT).empty()) {
            note_refusal(
                "the functions that check deferred constraints have moved. The next request finds them again.");
        }
        // ROLLBACK TO has the tag ROLLBACK too, and a COMMIT that the open key prevents has only an error.
        const bool may_have_ended = tag == "ROLLBACK" || !sqlstate.empty();
        const bool is_control =
            tag == "BEGIN" || tag == "START TRANSACTION" || tag == "COMMIT" || tag == "PREPARE TRANSACTION";
        if (is_control || (may_have_ended && watch().await_status() == PQTRANS_IDLE)) {
            note_refusal(
                "a handler has begun or ended a transaction on the connection of its request. Use libpqxx::Work in"
                " place of pqxx::work, and of BEGIN, COMMIT and ROLLBACK. If a plugin does use Work, link the program"
                " with -rdynamic. If the handler needs its own commits, set atomic = false.");
            watch().cut();  // or the handler's next statement would commit
        } else if (Prepared::is_about_name(sqlstate, PQresultErrorMessage(result))) {
            watch().cut();  // a function has dropped our statements, so the retry needs another connection
        } else if (!sqlstate.empty()) {
            see_error(sqlstate);
            has_wrong_parameters_ |=
                idempotency::detail::is_about_parameters(sqlstate, field(result, PG_DIAG_SOURCE_FUNCTION));
        } else if (tag == "SET CONSTRAINTS") {
            has_set_constraints_ = true;
        } else if (!has_work_) {
            const char* const column = PQnfields(result) > 0 ? PQfname(result, 0) : nullptr;
            see_bare_statement(tag, column != nullptr ? column : "");  // the columns of a COPY have no names
        }
    }

    static bool is_write(std::string_view tag) {
        const auto is = [tag](std::string_view verb) { return tag.starts_with(verb); };
        return is("INSERT") || is("UPDATE") || is("DELETE") || is("MERGE") || is("COPY");
    }

    void look_for_plain_set(std::string_view tag) {
        if (tag == "SET") {
            plain_set_.see_set();
        } else if (is_write(tag)) {
            plain_set_.see_write();
        } else if (tag == "RESET" && plain_set_.was_undone_too_early()) {
            note_refusal(
                "a handler has reset a setting that had ended with its libpqxx::Work. Send a plain SET in a"
                " pqxx::nontransaction, and no RESET after SET LOCAL. Or set atomic = false.");
        }
    }

    void see_error(const std::string& sqlstate) {
        if (sqlstate == "25001" || sqlstate == "2D000" || sqlstate == "3B001" || sqlstate == "IK002") {
            note_refusal(
                "a statement of the handler needs a transaction of its own, such as SET TRANSACTION, SET CONSTRAINTS"
                " ALL IMMEDIATE or a procedure that commits, or its savepoint is gone. Set atomic = false.");
        }
        if (sqlstate != "25P02") {
            seen_.sqlstates.push_back(sqlstate);
            // Without a key this statement would have run, and it may have been pg_advisory_unlock.
        } else if (!has_work_) {
            may_keep_lock_ = true;
            note_refusal(why_it_cannot_go_on());
        }
    }

    /// Whether the last error is one after which the request runs again, or its client is told to retry.
    [[nodiscard]] bool has_temporary_error() const {
        const std::string sqlstate = last_error();
        return Error(sqlstate, "").retryable() || sqlstate.starts_with("53") || sqlstate.starts_with("57");
    }

    /// The reason for refusing a handler that went on after an error. Outside of a Work there is no savepoint to return
    /// to, so an error there ends the request's transaction.
    [[nodiscard]] const char* why_it_cannot_go_on() const {
        if (last_error() == "42P05") {
            return "a handler has prepared a statement that exists already, and went on after that error. Prepare it"
                   " only when your pool opens a connection, or set atomic = false.";
        }
        return "a handler went on after an error in a pqxx::nontransaction or in prepare(). Use a libpqxx::Work for"
               " that statement, or set atomic = false.";
    }

    [[nodiscard]] std::string last_error() const { return seen_.sqlstates.empty() ? "25P02" : seen_.sqlstates.back(); }

    /// Looks at a statement of a pqxx::nontransaction, which has no commit at which we could keep the advisory locks.
    void see_bare_statement(std::string_view tag, std::string_view column) {
        has_bare_statement_ = true;
        if (tag == "SAVEPOINT") {  // without a key, this statement would have failed
            note_refusal(
                "a handler has set a savepoint outside of a libpqxx::Work, or after the end of one. Open a Work, or set"
                " atomic = false.");
        }
        has_bare_write_ |= is_write(tag);
        if (has_bare_write_ && column.starts_with("pg_advisory_unlock")) {
            note_refusal(
                "a handler has released an advisory lock after a write in a pqxx::nontransaction. Write in a"
                " libpqxx::Work, or set atomic = false.");
        }
    }

    [[nodiscard]] bool has_failed() const noexcept {
        return watch_ && PQtransactionStatus(watch_->raw()) == PQTRANS_INERROR;
    }

    void note_refusal(const char* reason) noexcept { refusal_ = is_refused() ? refusal_ : reason; }

    void throw_refusal() const {
        if (is_refused()) {
            throw ProgramError(refusal_);
        }
    }

    std::shared_ptr<pqxx::connection> loan_;
    std::optional<Watch<Session>> watch_;  ///< empty after end()
    std::shared_ptr<Prepared> prepared_;
    Checks checks_;
    std::shared_ptr<const LocalSettings> local_settings_;
    std::chrono::milliseconds timeout_ = idempotency::detail::default_database_timeout;
    std::chrono::milliseconds commit_timeout_ = idempotency::detail::reply_timeout({}, {});
    PlainSetCheck plain_set_;
    std::string sent_ahead_;  ///< the SQL of a Command that has run before the exchange asks for it
    std::optional<Start> start_;
    protocol::Seen seen_{.has_statement = false};
    const char* refusal_ = nullptr;  ///< the first reason why the request has to fail
    bool has_begun_ = false;
    bool is_in_handler_ = false;
    bool has_work_ = false;     ///< a transaction of the handler is open
    bool is_checking_ = false;  ///< that transaction commits, and checks deferred constraints
    bool has_set_constraints_ = false;
    bool has_bare_write_ = false;
    bool may_keep_lock_ = false;
    bool has_bare_statement_ = false;
    bool has_wrong_parameters_ = false;
};

}  // namespace idempotency::libpqxx::detail
