// Builds the calls of idempotency_mark. Only the quoted schema and three UUIDs are pasted into their text.
#include "marks.hpp"

#include <format>
#include <nlohmann/json.hpp>

#include "base/json_scanner.hpp"
#include "idempotency/core/uuid.hpp"

namespace idempotency::store {

Marks marks_of(const Installation& installation, const std::string& claim) {
    // A text with several statements cannot have parameters, so we paste the values in. Each value is parsed as a UUID
    // first, which rules out SQL injection.
    const auto uuid = [&claim](std::string_view name) {
        return text_member_of(claim, name).and_then(Uuid::parse).value().to_string();
    };
    const std::string principal = uuid("principal_id");
    const std::string key = uuid("key");
    const std::string attempt = uuid("attempt");
    const std::string call =
        std::format("SELECT {}.idempotency_mark('{}', '{}', '{}'", installation.schema, principal, key, attempt);
    const std::string always = call + ", true)";
    // Check deferred constraints before the mark locks the key. The check can wait for a parallel transaction of the
    // same handler, which needs that lock for its own mark.
    const std::string before = "SET CONSTRAINTS ALL IMMEDIATE; SAVEPOINT idempotency_mark; ";
    // This query tells whether the transaction has written, which normally gives the transaction an id. We use the old
    // txid function, because the transaction can be in a second database with PostgreSQL before version 13.
    // With Citus, a write on a worker assigns no id, so we look for the write's lock. A function with force_delegation
    // leaves no lock, so we assume a write if such a function exists. query_to_xml delays the parsing of the inner
    // query, which would fail without Citus because pg_dist_object is missing.
    const char* const has_written = R"(
        SELECT CASE
          WHEN pg_catalog.txid_current_if_assigned() IS NOT NULL THEN true
          WHEN pg_catalog.to_regclass('pg_catalog.pg_dist_object') IS NULL THEN false
          ELSE pg_catalog.query_to_xml($$
            SELECT FROM pg_catalog.pg_locks
            WHERE pid = pg_catalog.pg_backend_pid() AND mode = 'RowExclusiveLock'
            UNION ALL
            SELECT FROM pg_catalog.pg_dist_object WHERE force_delegation$$, false, true, '')::text <> ''
        END)";
    const std::chrono::duration<double> takeover_time(
        nlohmann::json::parse(member_of(claim, "takeover_seconds").value()).get<double>());
    return {.first = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE; " + always,
            .commit = before + call + ", false); COMMIT",
            .commit_with_effect = before + always + "; COMMIT",
            .recover = "ROLLBACK TO idempotency_mark; " + std::string(has_written),
            .always = {"SELECT " + installation.schema + ".idempotency_mark($1::uuid, $2::uuid, $3::uuid, $4::boolean)",
                       {principal, key, attempt, "true"}},
            .takeover_time = std::chrono::ceil<std::chrono::seconds>(takeover_time)};
}

}  // namespace idempotency::store
