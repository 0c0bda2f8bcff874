// Makes a savepoint begin and end like a transaction of the handler.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <utility>

#include "session.hpp"

namespace idempotency::libpqxx::detail {

/// One transaction of the handler inside of the transaction of the request. Errors are those of libpqxx.
class Savepoint {
public:
    /// @param at_start the result of Session::begin_work
    Savepoint(Connection& connection, Session& session, std::optional<protocol::Values> at_start)
        : statements_(connection), session_(session) {
        if (at_start) {
            name_ = Session::first_savepoint;
            settings_ = *std::move(at_start);
            return;
        }
        const pqxx::result row = statements_.exec("SAVEPOINT " + name_ + "; " + select("NULL", ""));
        for (std::size_t i = 0; i < session_.local_settings().names().size(); ++i) {
            settings_.emplace_back(setting_in(row, i));
        }
    }

    void commit() {
        const pqxx::result row = statements_.exec(session_.check_of_work() + "RELEASE " + name_ + "; " + read_state());
        std::string columns = resets_for(row);
        if (row[0][0].as<bool>()) {
            columns += keep_advisory_locks;
        }
        if (!columns.empty()) {
            statements_.exec("SELECT NULL" + columns);
        }
    }

    void roll_back() { statements_.exec("ROLLBACK TO " + name_ + "; RELEASE " + name_); }

private:
    /// Makes the transaction hold each advisory lock of the session, because the writes that the lock guards are not
    /// visible yet.
    /// A lock with an objsubid above 2 belongs to Citus.
    static constexpr const char* keep_advisory_locks = R"(, (
        SELECT pg_catalog.count(CASE
            WHEN objsubid = 1 AND mode = 'ShareLock'
              THEN pg_catalog.pg_try_advisory_xact_lock_shared(classid::int8 << 32 | objid::int8)
            WHEN objsubid = 1 THEN pg_catalog.pg_try_advisory_xact_lock(classid::int8 << 32 | objid::int8)
            WHEN mode = 'ShareLock' THEN pg_catalog.pg_try_advisory_xact_lock_shared(classid::int4, objid::int4)
            ELSE pg_catalog.pg_try_advisory_xact_lock(classid::int4, objid::int4) END)
        FROM pg_catalog.pg_locks
        WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid() AND objsubid <= 2))";

    /// A statement whose row has this column, and then the local settings.
    std::string select(const char* column, const char* from) {
        return session_.prepared("SELECT " + std::string(column) + session_.local_settings().columns() + from);
    }

    /// A statement whose first column says whether the session holds an advisory lock. Each commit has to ask, because
    /// we see no statement before it runs, and the next statement can release the lock.
    std::string read_state() {
        return select("held", R"(
            FROM (SELECT EXISTS (
              SELECT FROM pg_catalog.pg_locks
              WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid() AND objsubid <= 2)) AS locks (held))");
    }

    static const char* setting_in(const pqxx::result& row, std::size_t index) {
        return row[0][static_cast<int>(index) + 1].c_str();
    }

    /// The columns that set the changed settings back. A custom setting that nobody has set stays NULL.
    std::string resets_for(const pqxx::result& row) {
        std::string changes;
        for (std::size_t i = 0; i < settings_.size(); ++i) {
            const std::string before = settings_[i].value_or("");
            if (before != setting_in(row, i)) {
                const std::string& name = session_.local_settings().names()[i];
                session_.see_undo(name);
                changes +=
                    ", pg_catalog.set_config(" + statements_.quote(name) + ", " + statements_.quote(before) + ", true)";
            }
        }
        return changes;
    }

    pqxx::nontransaction statements_;  ///< while this exists, libpqxx allows no other transaction on the connection
    Session& session_;
    std::string name_ = "idempotency_libpqxx_work";
    protocol::Values settings_;  ///< the values of the local settings at the beginning
};

}  // namespace idempotency::libpqxx::detail
