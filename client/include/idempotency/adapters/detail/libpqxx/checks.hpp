// Decides whether a transaction of the handler ends with a check of deferred constraints, and with which statement.
#pragma once

#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <utility>

#include "idempotency/detail/deferred_checks.hpp"
#include "libpq.hpp"

namespace idempotency::libpqxx::detail {

using idempotency::detail::DeferredChecks;

/// The statements for those checks that a Database has found. Threads can share this object.
class KnownChecks {
public:
    /// Null until a request has found them.
    [[nodiscard]] std::shared_ptr<const DeferredChecks> get() const {
        const std::scoped_lock lock(mutex_);
        return checks_;
    }

    void set(std::shared_ptr<const DeferredChecks> checks) {
        const std::scoped_lock lock(mutex_);
        checks_ = std::move(checks);
    }

private:
    mutable std::mutex mutex_;
    std::shared_ptr<const DeferredChecks> checks_;
};

/// The checks of one request. Its functions throw Error.
class Checks {
public:
    explicit Checks(std::shared_ptr<KnownChecks> known) : known_(std::move(known)), statements_(known_->get()) {}

    /// Asks the database for the SQL that checks deferred constraints, unless an earlier request has cached it. Call
    /// this function before any other, while the connection still has the service's role and not one that the handler
    /// set.
    void find_once(PGconn* connection) {
        if (!statements_) {
            find(connection);
        }
    }

    /// An SQL expression that says whether checks are needed. Pass its value to begin().
    [[nodiscard]] const std::string& question() const noexcept { return statements_->are_needed; }

    /// Call it before the handler runs.
    /// @throws ProgramError if checks are needed, and the role cannot call our functions
    void begin(PGconn* connection, bool are_needed) {
        are_needed_ = are_needed;
        if (are_needed && !statements_->are_installed()) {
            find(connection);  // somebody may have installed or granted them since
            if (!statements_->are_installed()) {
                throw ProgramError(idempotency::detail::deferred_checks_are_missing());
            }
        }
    }

    /// @param tag the command tag of a handler's statement, which may have made the first deferrable constraint
    void see_command(std::string_view tag) noexcept {
        are_needed_ |= tag.starts_with("CREATE") || tag.starts_with("ALTER") || tag == "DO" || tag == "CALL";
    }

    /// @param sqlstate the error of any statement of the request
    /// @return whether the statements may be outdated. Then the next request finds them again.
    bool see_error(std::string_view sqlstate) {
        const bool are_outdated = idempotency::detail::outdates_deferred_checks(sqlstate);
        if (are_outdated) {
            known_->set(nullptr);
        }
        return are_outdated;
    }

    /// Whether the handler has made a constraint that we cannot check, because our functions are missing.
    [[nodiscard]] bool are_missing(PGconn* connection) const {
        return are_needed_ && !statements_->are_installed() &&
               first_row(execute(connection, {"SELECT (" + question() + ")::pg_catalog.text"})).at(0) == "true";
    }

    /// The statement that runs the checks, or an empty string if there is nothing to check.
    [[nodiscard]] std::string statement(bool has_set_constraints) const {
        if (!are_needed_) {
            return "";
        }
        return has_set_constraints ? statements_->every : statements_->due;
    }

private:
    void find(PGconn* connection) {
        statements_ = std::make_shared<DeferredChecks>(idempotency::detail::find_deferred_checks(
            [connection](const std::string& sql) { return first_row(execute(connection, {sql})); }));
        known_->set(statements_);
    }

    std::shared_ptr<KnownChecks> known_;
    std::shared_ptr<const DeferredChecks> statements_;
    bool are_needed_ = false;
};

}  // namespace idempotency::libpqxx::detail
