// The transaction that takes the place of pqxx::work. Included by libpqxx.hpp.
#pragma once

#include <concepts>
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
    Work(const Work&) = delete;
    Work& operator=(const Work&) = delete;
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

    // libpqxx has no hook before a statement, except for do_exec in version 6. So these functions hide those of the
    // base class that can send a COMMIT, and look at the SQL first.
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
#define IDEMPOTENCY_MARK_BEFORE(function)                                            \
    template <typename... Arguments>                                                 \
    auto function(Arguments&&... arguments) {                                        \
        mark_before(arguments...);                                                   \
        return pqxx::dbtransaction::function(std::forward<Arguments>(arguments)...); \
    }
    IDEMPOTENCY_MARK_BEFORE(exec_params)
    IDEMPOTENCY_MARK_BEFORE(exec_params0)
    IDEMPOTENCY_MARK_BEFORE(exec_params_n)
#if PQXX_VERSION_MAJOR >= 7
    IDEMPOTENCY_MARK_BEFORE(exec0)
    IDEMPOTENCY_MARK_BEFORE(exec1)
    IDEMPOTENCY_MARK_BEFORE(exec_n)
#endif
#if PQXX_VERSION_MAJOR == 7
    IDEMPOTENCY_MARK_BEFORE(exec)
#endif
#undef IDEMPOTENCY_MARK_BEFORE

#if PQXX_VERSION_MAJOR == 7 && PQXX_VERSION_MINOR >= 10
    /// Takes parameters in braces, which the function above cannot forward.
    pqxx::result exec(const auto& sql, const pqxx::params& values) {
        mark_before(sql);
        return pqxx::dbtransaction::exec(sql, values);
    }
#elif PQXX_VERSION_MAJOR >= 8
    // Each overload stands for itself, so that an exception names the caller's line.
    using pqxx::dbtransaction::exec;
    pqxx::result exec(std::string_view sql, pqxx::sl location = pqxx::sl::current()) {
        mark_before(sql);
        return pqxx::dbtransaction::exec(sql, location);
    }
    pqxx::result exec(std::string_view sql, const pqxx::params& values, pqxx::sl location = pqxx::sl::current()) {
        mark_before(sql);
        return pqxx::dbtransaction::exec(sql, values, location);
    }
    pqxx::result exec(std::string_view sql, std::string_view description, pqxx::sl location = pqxx::sl::current()) {
        mark_before(sql);
        return pqxx::dbtransaction::exec(sql, description, location);
    }
#endif
#pragma GCC diagnostic pop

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

    void see(const PGresult* result) { outcome_->see(PQcmdStatus(const_cast<PGresult*>(result))); }

#if PQXX_VERSION_MAJOR < 7
    void do_begin() override { open(); }
    pqxx::result do_exec(const char sql[]) override {
        mark_before(sql);
        return pqxx::dbtransaction::do_exec(sql);
    }
#endif
#if PQXX_VERSION_MAJOR < 8
    void do_commit() override { commit_work(); }
    void do_abort() override { roll_back_work(); }
#else
    void do_commit(pqxx::sl) override { commit_work(); }
    void do_abort(pqxx::sl) override { roll_back_work(); }
#endif

    /// Takes the arguments of a function such as exec_n, whose SQL is the first text among them.
    template <typename First, typename... Rest>
    void mark_before(const First& first, const Rest&... rest) const {
        if constexpr (std::convertible_to<const First&, std::string_view>) {
            if (marking_) {
                marking_->mark_before(first);
            }
        } else if constexpr (sizeof...(rest) > 0) {
            mark_before(rest...);
        }
    }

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
            scope->outcomes.push_back(outcome_);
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
                plain_.value().commit();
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
        if (!outcome_->is_open()) {
            return;
        }
        outcome_->end(has_committed);
        savepoints_.reset();
        plain_.reset();
        marking_.reset();
        savepoint_.reset();
        if (session_) {
            session_->end_work(has_committed);
        }
    }

    std::shared_ptr<detail::TransactionOutcome> outcome_ = std::make_shared<detail::TransactionOutcome>();
    std::optional<detail::Watch<Work>> savepoints_;  ///< shows the handler's savepoints to the outcome
    std::shared_ptr<detail::Session> session_;       ///< set in a keyed request that runs in one transaction
    std::optional<detail::Savepoint> savepoint_;
    std::optional<detail::MarkingTransaction> marking_;  ///< with own commits, until the key has a mark
    std::optional<pqxx::work> plain_;                    ///< anywhere else
};

}  // namespace idempotency::libpqxx
