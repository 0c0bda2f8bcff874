// Helps a test to see which connection a Pool lends, and to hold up or limit its logins.
#pragma once

#include <chrono>
#include <string>

#include "stage_fixture.hpp"

class PoolTest : public StageTest {
protected:
    using Loan = idempotency::Loan;
    using Pool = idempotency::Pool;

    static constexpr std::chrono::milliseconds instant{1};

    static std::string value_in(Pool& source, const std::string& sql) {
        const Loan loan(source);
        return Transaction(loan.connection).execute(sql)[0][0].as<std::string>();
    }

    static std::string backend_of(Pool& source) { return value_in(source, "SELECT pg_backend_pid()"); }

    /// Until the end of this transaction.
    static void stall_logins(Transaction& blocker) { blocker.execute("LOCK pg_db_role_setting"); }

    /// A login that may have only so many connections, or any number for -1.
    std::string limited_conninfo(int limit = 1) const {
        const std::string role = "limited_" + database.name();
        database.value("CREATE ROLE " + role + " LOGIN CONNECTION LIMIT " + std::to_string(limit));
        return database.conninfo() + " user=" + role;
    }
};
