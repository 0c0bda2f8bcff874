// The SQL that makes a savepoint begin and end like a transaction of the handler.
#pragma once

#include <string>
#include <vector>

#include "libpqxx_libpq.hpp"

namespace idempotency::libpqxx::detail {

/// Does what COMMIT would do before it ends a transaction.
/// It checks the deferred constraints of the tables that were written. ALL would include ours, which needs the response.
/// It also gives each advisory lock of the session to the transaction: the writes that it guards are not visible yet.
inline constexpr const char* as_at_commit = R"(DO $$
DECLARE
  deferrable_names text;
  deferred_names text;
  written oid[];
BEGIN
  SELECT pg_catalog.array_agg(relation) FILTER (WHERE mode = 'RowExclusiveLock'),
         pg_catalog.count(CASE
           WHEN locktype <> 'advisory' THEN NULL
           WHEN objsubid = 1 AND mode = 'ShareLock' THEN pg_catalog.pg_try_advisory_xact_lock_shared(classid::int8 << 32 | objid::int8)
           WHEN objsubid = 1 THEN pg_catalog.pg_try_advisory_xact_lock(classid::int8 << 32 | objid::int8)
           WHEN mode = 'ShareLock' THEN pg_catalog.pg_try_advisory_xact_lock_shared(classid::int4, objid::int4)
           ELSE pg_catalog.pg_try_advisory_xact_lock(classid::int4, objid::int4) END)
  INTO written
  FROM pg_catalog.pg_locks
  WHERE pid = pg_catalog.pg_backend_pid() AND granted;

  SELECT pg_catalog.string_agg(name, ','),
         pg_catalog.string_agg(name, ',') FILTER (WHERE NOT EXISTS (
           SELECT FROM pg_catalog.pg_constraint AS namesake
           WHERE (namesake.conname, namesake.connamespace) = (own.conname, own.connamespace) AND NOT namesake.condeferred))
  INTO deferrable_names, deferred_names
  FROM pg_catalog.pg_constraint AS own, pg_catalog.format('%s.%I', connamespace::pg_catalog.regnamespace, conname) AS name
  WHERE condeferrable AND (conrelid = ANY (written) OR confrelid = ANY (written))
    AND conname <> 'idempotency_check_completed' AND pg_catalog.has_schema_privilege(connamespace, 'USAGE');

  IF deferrable_names IS NOT NULL THEN
    EXECUTE 'SET CONSTRAINTS ' || deferrable_names || ' IMMEDIATE';
  END IF;
  IF deferred_names IS NOT NULL THEN
    EXECUTE 'SET CONSTRAINTS ' || deferred_names || ' DEFERRED';
  END IF;
END $$;)";

/// One transaction of the handler inside of the transaction of the request. Errors are those of libpqxx.
class Savepoint {
public:
    /// @param settings the names of those whose SET LOCAL ends with it
    Savepoint(Connection& connection, const std::vector<std::string>& settings) : statements_(connection) {
        std::string read = "SAVEPOINT idempotency_libpqxx_work; SELECT NULL";
        for (const std::string& name : settings) {
            read += ", pg_catalog.current_setting(" + statements_.quote(name) + ", true)";
        }
        const pqxx::result values = statements_.exec(read);
        int column = 1;
        for (const std::string& name : settings) {
            const std::string value = statements_.quote(std::string(values[0][column++].c_str()));
            // Only after a change, because a custom setting that nobody has set has to stay NULL.
            release_ += ", CASE WHEN pg_catalog.current_setting(" + statements_.quote(name) + ", true) <> " + value +
                        " THEN pg_catalog.set_config(" + statements_.quote(name) + ", " + value + ", true) END";
        }
    }

    void commit() { statements_.exec(as_at_commit + release_); }

    void roll_back() { statements_.exec("ROLLBACK TO idempotency_libpqxx_work; RELEASE idempotency_libpqxx_work"); }

private:
    pqxx::nontransaction statements_;  ///< with it, libpqxx allows no other transaction on the connection
    std::string release_ = "RELEASE idempotency_libpqxx_work; SELECT NULL";
};

}  // namespace idempotency::libpqxx::detail
