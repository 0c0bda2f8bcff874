// The transaction that takes the place of pqxx::work. Included by libpqxx.hpp.
#pragma once

#include <memory>
#include <optional>
#include <pqxx/pqxx>
#include <utility>

#include "libpqxx_savepoint.hpp"
#include "libpqxx_scope.hpp"

namespace idempotency::libpqxx {

/// Use it like a pqxx::work. In a keyed request it is a savepoint, and its work commits with the response. Anywhere else it is a pqxx::work.
/// Without commit(), it is rolled back. Functions can take it as a pqxx::dbtransaction& or a pqxx::transaction_base&.
class Work final : public pqxx::dbtransaction {
public:
    /// @param connection in a keyed request, that of Database::borrow
    /// @throws what pqxx::work throws. ProgramError for another connection, between steps, or while another Work of a keyed request is open.
    explicit Work(detail::Connection& connection)
#if PQXX_VERSION_MAJOR >= 7
        : pqxx::dbtransaction(connection) {
        open();
    }
    ~Work() noexcept override { close(); }
#else
        : namedclass("transaction"), pqxx::dbtransaction(connection, false) {
        Begin();
    }
    ~Work() noexcept override { End(); }
#endif

private:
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
        } else {
            plain_.emplace(conn());
        }
        if (scope != nullptr) {
            scope->fates.push_back(fate_);
        }
    }

    void open_savepoint(const detail::Scope& scope) {
        detail::Session& session = *scope.session;
        if (&conn() != session.loan().get()) {
            session.refuse(
                "a libpqxx::Work of a keyed request is on another connection. Get it from Database::borrow. For a write"
                " that is not part of the request, use pqxx::work.");
        }
        session.begin_work();
        try {
            savepoint_.emplace(conn(), *scope.local_settings);
        } catch (const pqxx::usage_error&) {
            session.end_work(false);
            session.refuse("a keyed request has one connection, and another transaction of libpqxx is open on it");
        } catch (...) {
            session.end_work(false);
            throw;
        }
        session_ = scope.session;
    }

    void commit_work() {
        // COMMIT rolls a failed transaction back, and libpqxx does not throw then.
        if (session_ && session_->has_failed()) {
            roll_back_work();
            return;
        }
        try {
            session_ ? savepoint_->commit() : plain_->commit();
        } catch (...) {
            roll_back_work();
            throw;
        }
        end(detail::Fate::committed);
    }

    void roll_back_work() {
        try {
            if (savepoint_) {
                savepoint_->roll_back();
            }
        } catch (const pqxx::failure&) {
            session_->cut();  // its work must not commit with the request
        }
        end(detail::Fate::rolled_back);
    }

    void end(detail::Fate fate) noexcept {
        if (*fate_ != detail::Fate::open) {
            return;
        }
        *fate_ = fate;
        plain_.reset();
        savepoint_.reset();
        if (session_) {
            session_->end_work(fate == detail::Fate::committed);
        }
    }

    std::shared_ptr<detail::Fate> fate_ = std::make_shared<detail::Fate>(detail::Fate::open);
    std::shared_ptr<detail::Session> session_;  ///< in a keyed request
    std::optional<detail::Savepoint> savepoint_;
    std::optional<pqxx::work> plain_;  ///< anywhere else
};

}  // namespace idempotency::libpqxx
