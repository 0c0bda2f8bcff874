// The transaction that takes the place of pqxx::work. Included by libpqxx.hpp.
#pragma once

#include <memory>
#include <optional>
#include <pqxx/pqxx>
#include <string>
#include <string_view>
#include <utility>

#include "own_commits_transaction.hpp"
#include "savepoint.hpp"
#include "scope.hpp"

namespace idempotency::libpqxx {

class Database;

namespace detail {

/// The connection that a Work has borrowed. As a base class, it outlives the transaction.
class WorkLoan {
public:
    WorkLoan() = default;
    explicit WorkLoan(std::shared_ptr<pqxx::connection> loan) : loan_(std::move(loan)) {
        if (!loan_) {
            throw pqxx::broken_connection("the pool has no connection");
        }
    }

    [[nodiscard]] pqxx::connection& borrowed() const noexcept { return *loan_; }

private:
    std::shared_ptr<pqxx::connection> loan_;
};

}  // namespace detail

/// libpqxx.hpp documents this class.
class Work final : private detail::WorkLoan, public pqxx::dbtransaction {
public:
    inline explicit Work(const Database& database);
#if PQXX_VERSION_MAJOR >= 8
    explicit Work(pqxx::connection& connection, pqxx::sl location = pqxx::sl::current())
        : Work(connection, "", location) {}
    Work(pqxx::connection& connection, std::string_view own_name, pqxx::sl location = pqxx::sl::current())
        : pqxx::dbtransaction(connection, own_name, location) {
        open();
    }
    ~Work() noexcept override { close(); }
#elif PQXX_VERSION_MAJOR == 7
    explicit Work(pqxx::connection& connection) : Work(connection, "") {}
    Work(pqxx::connection& connection, std::string_view own_name) : pqxx::dbtransaction(connection, own_name) {
        open();
    }
    ~Work() noexcept override { close(); }
#else
    explicit Work(pqxx::connection_base& connection, const std::string& own_name = "")
        : namedclass("transaction", own_name), pqxx::dbtransaction(connection, false) {
        Begin();
    }
    ~Work() noexcept override { End(); }
#endif

private:
    friend class detail::Watch<Work>;

#if PQXX_VERSION_MAJOR >= 7
    explicit Work(detail::WorkLoan loan) : WorkLoan(std::move(loan)), pqxx::dbtransaction(borrowed(), "") { open(); }
#else
    explicit Work(detail::WorkLoan loan)
        : namedclass("transaction"), WorkLoan(std::move(loan)), pqxx::dbtransaction(borrowed(), false) {
        Begin();
    }
#endif

    void see(const PGresult* result) { fate_->see(PQcmdStatus(const_cast<PGresult*>(result))); }

#if PQXX_VERSION_MAJOR < 7
    void do_begin() override { open(); }
#endif
#if PQXX_VERSION_MAJOR < 8
    void do_commit() override { commit_work(); }
    void do_abort() override { roll_back_work(); }
#else
    void do_commit(pqxx::sl) override { commit_work(); }
    void do_abort(pqxx::sl) override { roll_back_work(); }
#endif

    void open() {
        detail::Scope* const scope = detail::find_scope();
        if (scope != nullptr && scope->is_between_steps) {
            throw ProgramError("a handler in steps has transactions only in its steps. Use context.step().");
        }
        if (scope != nullptr && scope->session) {
            open_savepoint(*scope);
        } else if (scope != nullptr && scope->marker && scope->marker->attempt().needs_mark()) {
            marking_.emplace(conn(), scope->marker);
        } else {
            plain_.emplace(conn());
        }
        if (scope != nullptr) {
            savepoints_.emplace(conn(), *this);
            scope->fates.push_back(fate_);
        }
    }

    void open_savepoint(const detail::Scope& scope) {
        detail::Session& session = *scope.session;
        if (&conn() != session.loan().get()) {
            session.refuse(
                "a libpqxx::Work of a keyed request is on another connection. Get it from Database::borrow. For a write"
                " that is not part of the request, use pqxx::work on a connection of a second pool,"
                " or set atomic = false.");
        }
        std::optional<protocol::Values> at_start = session.begin_work();
        try {
            savepoint_.emplace(conn(), session, std::move(at_start));
        } catch (const pqxx::usage_error&) {
            session.end_work(false);
            session.refuse(
                "a keyed request has one connection, and another transaction of libpqxx is open on it. End that"
                " transaction first, or set atomic = false.");
        } catch (...) {
            session.end_work(false);
            throw;
        }
        session_ = scope.session;
    }

    void commit_work() {
        // The end of a COPY can still be unread.
        const PGTransactionStatusType state =
            savepoints_ ? savepoints_->await_status() : PQtransactionStatus(detail::raw_of(conn()));
        savepoints_.reset();  // the next savepoint commands are ours
        // COMMIT rolls a failed transaction back, and libpqxx does not throw then.
        if (state == PQTRANS_INERROR) {
            roll_back_work();
            return;
        }
        try {
            if (savepoint_) {
                savepoint_->commit();
            } else if (marking_) {
                marking_->commit();
            } else {
                plain_->commit();
            }
        } catch (...) {
            roll_back_work();
            throw;
        }
        end(true);
    }

    void roll_back_work() {
        if (marking_) {
            marking_->roll_back();
        }
        try {
            if (savepoint_) {
                savepoint_->roll_back();
            }
        } catch (const pqxx::failure&) {
            session_->cut();  // the Work's writes must not commit with the request
        }
        end(false);
    }

    void end(bool has_committed) noexcept {
        if (!fate_->is_open()) {
            return;
        }
        fate_->end(has_committed);
        savepoints_.reset();
        plain_.reset();
        marking_.reset();
        savepoint_.reset();
        if (session_) {
            session_->end_work(has_committed);
        }
    }

    std::shared_ptr<detail::Fate> fate_ = std::make_shared<detail::Fate>();
    std::optional<detail::Watch<Work>> savepoints_;  ///< shows the handler's savepoints to the fate
    std::shared_ptr<detail::Session> session_;       ///< set in a keyed request that runs in one transaction
    std::optional<detail::Savepoint> savepoint_;
    std::optional<detail::MarkingTransaction> marking_;  ///< with own commits, until the key has a mark
    std::optional<pqxx::work> plain_;                    ///< anywhere else
};

}  // namespace idempotency::libpqxx
