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
#include "libpqxx_savepoint.hpp"
#include "libpqxx_watch.hpp"

namespace idempotency::libpqxx::detail {

/// libpqxx knows of no transaction, so the handler can open its own.
class Session {
public:
    explicit Session(std::shared_ptr<pqxx::connection> loan) : loan_(std::move(loan)) {
        watch_.emplace(opened(*loan_), *this);
        allow_reconnecting(*loan_, false);
    }
    ~Session() { allow_reconnecting(*loan_, true); }

    [[nodiscard]] const std::shared_ptr<pqxx::connection>& loan() const noexcept { return loan_; }

    // --- Our statements. They throw Error.

    void begin() {
        require_idle(watch_->raw());
        has_begun_ = true;
        const char* const sql =
            "BEGIN; SELECT pg_catalog.current_setting('role'), pg_catalog.current_setting('statement_timeout')";
        const Result settings = checked(watch_->raw(), PQexec(watch_->raw(), sql), "08006");
        own_role_ = PQgetvalue(settings.get(), 0, 0);
        own_timeout_ = PQgetvalue(settings.get(), 0, 1);
    }

    protocol::Values run(const std::string& sql, const protocol::Values& values = {}) {
        return first_row(execute(watch_->raw(), sql, values, "08006"));
    }

    void commit() {
        if (std::string_view(PQcmdStatus(execute(watch_->raw(), "COMMIT", {}, "08007").get())) != "COMMIT") {
            throw Error("25P02", "the server has answered COMMIT with a rollback");
        }
    }

    /// Rolls back what is open. From then on the connection is an ordinary one.
    void end() noexcept {
        is_in_handler_ = false;
        if (has_work_ || may_keep_lock_) {
            watch_->cut();
        }
        if (has_begun_ && (is_refused() || PQtransactionStatus(watch_->raw()) != PQTRANS_IDLE)) {
            PQclear(PQexec(watch_->raw(), "ROLLBACK"));  // after a cut, this shows the pool that it is closed
        }
        watch_.reset();
    }

    // --- The handler.

    void enter_handler() noexcept { is_in_handler_ = true; }

    /// @throws ProgramError if the request has to fail
    [[nodiscard]] protocol::Seen leave_handler() {
        is_in_handler_ = false;
        if (has_work_) {
            note_refusal("a libpqxx::Work was still open when its handler returned");
        }
        throw_refusal();
        if (watch_->is_lost()) {
            seen_.has_statement = true;
            seen_.failure = "08006";
        } else if (has_failed()) {
            seen_.failure = seen_.sqlstates.empty() ? "25P02" : seen_.sqlstates.back();
        }
        return seen_;
    }

    /// A setting of a pqxx::nontransaction lasts for the request. Its role and its timeout must not stop our own statements.
    /// @throws Error, also for a deferred constraint
    void end_settings() {
        if (!has_bare_statement_) {
            return;
        }
        const protocol::Values row =
            run("SELECT pg_catalog.current_setting('role'), pg_catalog.set_config('statement_timeout', $1, true)",
                {own_timeout_});
        if (row.at(0) != own_role_) {
            run(as_at_commit);  // deferred triggers run with the role of the handler
            run("SELECT pg_catalog.set_config('role', $1, true)", {own_role_});
        }
    }

    /// Throws the exception that the protocol needs for one of the handler. libpqxx drops some SQLSTATEs.
    [[noreturn]] void throw_for(const std::exception_ptr& exception) {
        is_in_handler_ = false;
        throw_refusal();
        const std::optional<std::string> message = database_message_in(exception);
        if (message && watch_->is_lost()) {
            throw Error("08006", *message);
        }
        if (message && !seen_.sqlstates.empty()) {
            throw Error(seen_.sqlstates.back(), *message);
        }
        std::rethrow_exception(exception);
    }

    /// The request fails, even if the handler catches this.
    [[noreturn]] void refuse(const char* reason) {
        note_refusal(reason);
        throw ProgramError(reason);
    }

    // --- The transactions of the handler.

    void require_no_work() {
        if (has_work_) {
            refuse(
                "a keyed request has one connection, and a libpqxx::Work is open on it. Pass that transaction on, or end"
                " it first, or set atomic = false.");
        }
    }

    void begin_work() {
        require_no_work();
        if (has_set_constraints_) {
            refuse(
                "SET CONSTRAINTS lasts until a keyed request ends, so no other transaction can follow it. Set atomic = false.");
        }
        has_work_ = seen_.has_statement = true;
    }

    void end_work(bool has_committed) noexcept {
        has_work_ = false;
        has_set_constraints_ &= has_committed;
        has_bare_write_ &= !has_committed;
        seen_.has_inner_commit |= has_committed;
    }

    /// After this, nothing of this attempt can commit.
    void cut() const noexcept {
        if (watch_) {
            watch_->cut();
        }
    }

    [[nodiscard]] bool has_failed() const noexcept {
        return watch_ && PQtransactionStatus(watch_->raw()) == PQTRANS_INERROR;
    }

private:
    friend class Watch<Session>;

    /// The message of an exception of the database, or of such a cause of it.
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
        // ROLLBACK TO has the tag ROLLBACK too, and a COMMIT that the open key prevents has only an error.
        const bool may_have_ended = tag == "ROLLBACK" || !sqlstate.empty();
        const bool is_control =
            tag == "BEGIN" || tag == "START TRANSACTION" || tag == "COMMIT" || tag == "PREPARE TRANSACTION";
        if (is_control || (may_have_ended && watch_->await_status() == PQTRANS_IDLE)) {
            note_refusal(
                "a handler has begun or ended a transaction on the connection of its request. Use libpqxx::Work in place"
                " of pqxx::work, and of BEGIN, COMMIT and ROLLBACK. If a plugin does use Work, link the program with"
                " -rdynamic. If the handler needs its own commits, set atomic = false.");
            watch_->cut();  // else its next statement would commit
        } else if (!sqlstate.empty()) {
            see_error(sqlstate);
        } else if (tag == "SET CONSTRAINTS") {
            has_set_constraints_ = true;
        } else if (!has_work_) {
            const char* const column = PQnfields(result) > 0 ? PQfname(result, 0) : nullptr;
            see_bare_statement(tag, column != nullptr ? column : "");  // the columns of a COPY have no names
        }
    }

    void see_error(const std::string& sqlstate) {
        if (sqlstate == "25001" || sqlstate == "3B001" || sqlstate == "IK002") {
            note_refusal(
                "a statement of the handler needs a transaction of its own, such as SET TRANSACTION or SET CONSTRAINTS"
                " ALL IMMEDIATE, or its savepoint is gone. With atomic = false, it has one.");
        }
        if (sqlstate != "25P02") {
            seen_.sqlstates.push_back(sqlstate);
        } else if (!has_work_) {  // it would have run without us, and it may have been pg_advisory_unlock
            may_keep_lock_ = true;
            note_refusal(
                "a handler went on after an error in a pqxx::nontransaction. Use a libpqxx::Work for that statement.");
        }
    }

    /// A statement of a pqxx::nontransaction. It has no commit at which we could keep the advisory locks.
    void see_bare_statement(std::string_view tag, std::string_view column) {
        has_bare_statement_ = true;
        if (tag == "SAVEPOINT") {  // it would have failed without us
            note_refusal("a handler has set a savepoint outside of a libpqxx::Work, or after the end of one");
        }
        const auto writes = [tag](std::string_view verb) { return tag.starts_with(verb); };
        has_bare_write_ |=
            writes("INSERT") || writes("UPDATE") || writes("DELETE") || writes("MERGE") || writes("COPY");
        if (has_bare_write_ && column.starts_with("pg_advisory_unlock")) {
            note_refusal(
                "a handler has released an advisory lock after a write in a pqxx::nontransaction. Write in a libpqxx::Work.");
        }
    }

    [[nodiscard]] bool is_refused() const noexcept { return refusal_ != nullptr; }

    void note_refusal(const char* reason) noexcept { refusal_ = is_refused() ? refusal_ : reason; }

    void throw_refusal() const {
        if (is_refused()) {
            throw ProgramError(refusal_);
        }
    }

    std::shared_ptr<pqxx::connection> loan_;
    std::optional<Watch<Session>> watch_;  ///< until end()
    protocol::Seen seen_{.has_statement = false};
    const char* refusal_ = nullptr;  ///< the first reason why the request has to fail
    bool has_begun_ = false;
    bool is_in_handler_ = false;
    bool has_work_ = false;  ///< a transaction of the handler is open
    bool has_set_constraints_ = false;
    bool has_bare_write_ = false;
    bool may_keep_lock_ = false;
    bool has_bare_statement_ = false;
    std::string own_role_;     ///< from before the handler
    std::string own_timeout_;  ///< the same for statement_timeout
};

}  // namespace idempotency::libpqxx::detail
