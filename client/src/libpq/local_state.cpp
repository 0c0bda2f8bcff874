// Checks deferred constraints and ends SET LOCAL where a handler would have committed. The release of a savepoint does neither.
#include <string>
#include <string_view>

#include "transaction_state.hpp"

namespace idempotency {
namespace {

// The server keeps the role from before the first change, so a rollback to a savepoint forgets both together.
constexpr std::string_view save_role = R"(
    SELECT pg_catalog.set_config('idempotency_claim.role', pg_catalog.current_setting('role'), true)
    WHERE coalesce(pg_catalog.current_setting('idempotency_claim.role', true), '') = '')";
constexpr std::string_view return_to_role = R"(
    SELECT pg_catalog.set_config('role', remembered, true)
    FROM pg_catalog.current_setting('idempotency_claim.role', true) AS remembered
    WHERE remembered <> '')";

}  // namespace

// Not SET CONSTRAINTS ALL: that cannot be taken back, and the SQL-only installation would find the open key.
Statement run_deferred_checks() {
    return {R"(
        DO $$
        DECLARE
          checked text;
          deferred_again text;
        BEGIN
          WITH written AS (
            SELECT relation FROM pg_catalog.pg_locks
            WHERE pid = pg_catalog.pg_backend_pid() AND mode = 'RowExclusiveLock'
          ), names AS (
            -- A name stands for all constraints of the schema that have it.
            SELECT pg_catalog.format('%s.%I', connamespace::pg_catalog.regnamespace, conname) AS name,
              pg_catalog.bool_and(condeferred) AS is_deferred
            FROM pg_catalog.pg_constraint
            WHERE (connamespace, conname) IN (
                SELECT connamespace, conname FROM pg_catalog.pg_constraint
                WHERE condeferrable AND (conrelid IN (TABLE written) OR confrelid IN (TABLE written)))
              AND conname <> 'idempotency_check_completed'
              AND pg_catalog.has_schema_privilege(connamespace, 'USAGE')
            GROUP BY connamespace, conname
          )
          SELECT pg_catalog.string_agg(name, ','), pg_catalog.string_agg(name, ',') FILTER (WHERE is_deferred)
          INTO checked, deferred_again
          FROM names;
          IF checked IS NOT NULL THEN
            EXECUTE 'SET CONSTRAINTS ' || checked || ' IMMEDIATE';
          END IF;
          IF deferred_again IS NOT NULL THEN
            EXECUTE 'SET CONSTRAINTS ' || deferred_again || ' DEFERRED';
          END IF;
        END $$)",
            {}};
}

Transaction::State::Settings Transaction::State::read_settings() {
    add({"SELECT pg_catalog.current_setting('role'), pg_catalog.current_setting('search_path')", {}});
    const Row row = flush(false).back()[0];
    return {{"ROLE", row[0].as<std::string>()}, {"SEARCH_PATH", row[1].as<std::string>()}};
}

void Transaction::State::end_local_state(const Settings& before) {
    queue.push_back(run_deferred_checks());
    for (const auto& [name, value] : before) {
        queue.push_back({"SELECT pg_catalog.set_config($1, $2, true)", {name, value}});
    }
}

void Transaction::State::remember_role() { queue.push_back({std::string(save_role), {}}); }

void Transaction::State::end_role() {
    queue.push_back(run_deferred_checks());  // their triggers run with the role of the handler
    queue.push_back({std::string(return_to_role), {}});
}

}  // namespace idempotency
