// The statements of one run of a handler, inside of the transaction of its request. The handler's own transactions are
// savepoints. If the result could differ from what the handler would get on its own connection, the request is refused.
#pragma once

#include <drogon/utils/Utilities.h>

#include <algorithm>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "link.hpp"
#include "idempotency/detail/sql_effect.hpp"
#include "idempotency/detail/sql_text.hpp"
#include "idempotency/protocol.hpp"

namespace idempotency::on_drogon {

/// Use a Work in the event loop of its link.
class Work {
public:
    /// A transaction of the handler, or one statement outside of them.
    struct Owner {
        int number;
        bool is_transaction;
    };

    explicit Work(std::shared_ptr<Link> link) : link_(std::move(link)) {}

    void run(Owner owner, Statement statement) {
        has_statement_ = true;
        admit(owner, statement.sql);
        if (refusal_) {
            return statement.on_error(rolled_back());
        }
        if (owner.is_transaction && !has_run(owner)) {
            link_->run({"SAVEPOINT " + savepoint_of(owner)});
        }
        owners_.push_back(owner.number);
        link_->run(std::move(statement));
    }

    /// Call it when the statements of a transaction have ended.
    /// @return false if the request has failed
    [[nodiscard]] bool commit(Owner owner) {
        const bool is_kept = !refusal_ && !link_->failure();
        has_inner_commit_ |= is_kept && has_run(owner);
        return is_kept;
    }

    /// @param end a statement whose callbacks are called after the rollback
    void roll_back(Owner owner, Statement end) {
        const auto first = std::ranges::find(owners_, owner.number);
        if (link_->failure() || first == owners_.end()) {
            return end.on_error(rolled_back());
        }
        if (std::count(first, owners_.end(), owner.number) != owners_.end() - first) {
            refuse(
                "a rollback would also undo a statement outside of its transaction. "
                "Run that statement before or after the transaction.");
            return end.on_error(rolled_back());
        }
        owners_.erase(first, owners_.end());
        if (owner_of_setting_ == owner.number) {
            owner_of_setting_.reset();
        }
        if (owner_of_first_setting_ == owner.number) {
            owner_of_first_setting_.reset();
        }
        end.sql = "ROLLBACK TO " + savepoint_of(owner);
        link_->run(std::move(end));
    }

    /// Undoes the handler's role, timeout and read-only mode, which must not stop our own statements. Call it after the
    /// handler.
    void end_settings() {
        if (owner_of_setting_) {  // only the end of its savepoint can end SET TRANSACTION READ ONLY
            link_->run({"RELEASE " + savepoint_of({*owner_of_setting_, true})});
        }
        if (owner_of_first_setting_) {
            link_->run({restore_settings});
        }
    }

    /// The facts for Exchange::handled, or the error that ends the attempt.
    [[nodiscard]] std::variant<protocol::Seen, ProgramError> outcome() const {
        if (refusal_) {
            return *refusal_;
        }
        protocol::Seen seen{.has_statement = has_statement_, .has_inner_commit = has_inner_commit_};
        if (const std::optional<Error>& failure = link_->failure()) {
            seen.failure = failure->sqlstate();
            seen.is_rolled_back = true;
            seen.may_be_temporary = true;  // without a SQLSTATE, a duplicate and a deadlock look the same
        }
        return seen;
    }

private:
    static constexpr std::string_view session_locks[] = {"pg_advisory_lock", "pg_advisory_lock_shared",
                                                         "pg_try_advisory_lock", "pg_try_advisory_lock_shared"};
    static constexpr const char* remember_settings = R"(
        SELECT pg_catalog.set_config('idempotency_claim.' || name, pg_catalog.current_setting(name), true)
        FROM pg_catalog.unnest(ARRAY['role', 'statement_timeout']) AS name)";
    static constexpr const char* restore_settings = R"(
        SELECT pg_catalog.set_config(name, pg_catalog.current_setting('idempotency_claim.' || name), true)
        FROM pg_catalog.unnest(ARRAY['role', 'statement_timeout']) AS name)";

    void admit(Owner owner, const std::string& text) {
        if (const std::optional<Error>& failure = link_->failure()) {
            if (failure->sqlstate() == Link::unknown_error && !has_run(owner)) {
                refuse(
                    "the handler went on after a failed statement, but Drogon had rolled back. Use ON CONFLICT, "
                    "or check first.");
            }
            return;
        }
        const std::string sql = lower_case_of(text);
        if (detail::has_transaction_control(sql)) {
            refuse("the handler has sent a statement such as BEGIN or COMMIT. Use newTransaction().");
        }
        if (std::ranges::any_of(session_locks, [&sql](std::string_view function) { return calls(sql, function); })) {
            refuse("an advisory lock of the session would end before the commit. Use pg_advisory_xact_lock.");
        }
        if (std::ranges::find(owners_without_role_, owner.number) != owners_without_role_.end()) {
            refuse(
                "a transaction with SET LOCAL ROLE went on after a statement outside of it. "
                "Run that statement after the transaction.");
        }
        if (owner_of_setting_ && owner_of_setting_ != owner.number) {
            end_setting_of_transaction();
        }
        const auto is_set = [](std::string_view statement) { return detail::take_keyword(statement, "SET"); };
        if (std::ranges::any_of(detail::statements_in(sql), is_set) || calls(sql, "set_config")) {
            admit_setting(owner, sql);
        }
    }

    /// Ends the setting of a transaction, because a statement follows outside of that transaction. We cannot wait for
    /// its commit, because Drogon's callbacks can still own it.
    void end_setting_of_transaction() {
        if (!has_only_local_role_) {
            return refuse(
                "a setting would outlast the transaction that has made it. Run all statements in that transaction.");
        }
        link_->run({restore_settings});
        owners_without_role_.push_back(std::exchange(owner_of_setting_, std::nullopt).value());
        owner_of_first_setting_.reset();
    }

    [[nodiscard]] static bool sets_local_role(std::string_view sql) {
        return detail::statements_in(sql).size() == 1 && detail::take_keyword(sql, "SET") &&
               detail::take_keyword(sql, "LOCAL") && detail::take_keyword(sql, "ROLE");
    }

    /// Outside of the handler's transactions, a setting lasts for the request.
    void admit_setting(Owner owner, std::string_view sql) {
        if (refusal_) {
            return;
        }
        if (owner.is_transaction) {
            owner_of_setting_ = owner.number;
        }
        if (!owner_of_first_setting_) {
            owner_of_first_setting_ = owner.number;
            has_only_local_role_ = true;
            link_->run({remember_settings});
        }
        has_only_local_role_ &= owner.is_transaction && sets_local_role(sql);
    }

    void refuse(const char* reason) {
        if (!refusal_) {
            refusal_.emplace(std::string(reason) + " Or set atomic = false.");
        }
    }

    [[nodiscard]] bool has_run(Owner owner) const { return std::ranges::find(owners_, owner.number) != owners_.end(); }

    /// A savepoint name that the handler cannot guess. All requests use the same names, because Drogon keeps each
    /// statement prepared.
    [[nodiscard]] static std::string savepoint_of(Owner owner) {
        static const std::string prefix = drogon::utils::getUuid();
        return '"' + prefix + ' ' + std::to_string(owner.number) + '"';
    }

    std::shared_ptr<Link> link_;
    std::vector<int> owners_;  ///< the owners of the statements that no rollback has undone, in order
    std::optional<int> owner_of_setting_;
    /// The owner of the first setting. remember_settings ran just before that setting, so a rollback can undo both.
    std::optional<int> owner_of_first_setting_;
    std::vector<int> owners_without_role_;  ///< transactions whose SET LOCAL ROLE we have ended
    std::optional<ProgramError> refusal_;
    /// Whether SET LOCAL ROLE is the only setting since remember_settings, so that we can end it.
    bool has_only_local_role_ = false;
    bool has_statement_ = false;
    bool has_inner_commit_ = false;
};

}  // namespace idempotency::on_drogon
