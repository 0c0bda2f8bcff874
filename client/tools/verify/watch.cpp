// Sees which tables the application changes.
#include "watch.hpp"

#include <nlohmann/json.hpp>
#include <optional>

namespace verify {
namespace {

/// The lock lasts as long as the session, so a killed run leaves none.
constexpr std::string_view lock_sql = R"(
DO $$
BEGIN
  IF NOT pg_try_advisory_lock(hashtextextended('idempotency-verify', 0)) THEN
    RAISE object_in_use USING MESSAGE = 'another idempotency-verify is using this database';
  END IF;
END $$)";

constexpr std::string_view remove_sql = R"(
DO $$
BEGIN
  IF obj_description(to_regnamespace('idempotency_verify'), 'pg_namespace') = 'idempotency-verify removes this schema.' THEN
    DROP SCHEMA idempotency_verify CASCADE;
  ELSIF to_regnamespace('idempotency_verify') IS NOT NULL THEN
    RAISE duplicate_schema USING MESSAGE = 'this database has a schema idempotency_verify of its own; rename it';
  END IF;
END $$)";

/// No transaction can commit a key in progress. So a trigger that sees one runs in the transaction that has claimed it.
/// A trigger on the table of keys would tell that too, but it would change how the extension writes.
constexpr std::string_view install_sql = R"(
DO $$
BEGIN
  IF to_regnamespace('idempotency_verify') IS NOT NULL THEN
    RETURN;
  END IF;
  CREATE SCHEMA idempotency_verify;
  COMMENT ON SCHEMA idempotency_verify IS 'idempotency-verify removes this schema.';
  CREATE TABLE idempotency_verify.changes (name text, transaction xid8, has_key boolean);

  CREATE FUNCTION idempotency_verify.key_tables() RETURNS SETOF regclass LANGUAGE sql STABLE AS $function$
    SELECT oid FROM pg_class
    WHERE relname = 'idempotency_keys' AND relkind IN ('r', 'p')
    AND relnamespace IN (SELECT pronamespace FROM pg_proc WHERE proname = 'idempotency_begin')
  $function$;

  CREATE FUNCTION idempotency_verify.note() RETURNS trigger
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  DECLARE
    keys regclass;
    has_key boolean := false;
  BEGIN
    IF TG_OP = 'UPDATE' THEN
      IF OLD *= NEW THEN -- this compares bytes, so it calls no function of the application
        RETURN NULL;
      END IF;
    END IF;
    FOR keys IN SELECT idempotency_verify.key_tables() LOOP
      EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE state = ''in_progress'')', keys) INTO has_key;
      EXIT WHEN has_key;
    END LOOP;
    INSERT INTO idempotency_verify.changes
    VALUES (format('%I.%I', TG_TABLE_SCHEMA, TG_TABLE_NAME), pg_current_xact_id(), has_key);
    RETURN NULL;
  END $function$;
END $$)";

/// Fails now, and not in the statements of the application, if our role cannot read the keys.
constexpr std::string_view check_keys_sql = R"(
DO $$
DECLARE
  keys regclass;
BEGIN
  FOR keys IN SELECT idempotency_verify.key_tables() LOOP
    EXECUTE format('SELECT FROM %s WHERE state = ''in_progress'' LIMIT 0', keys);
  END LOOP;
END $$)";

/// The tables of the application that lack our triggers, and the statement that adds them. $1 has the ignored names.
constexpr std::string_view new_tables_sql = R"(
SELECT name, has_table_privilege(c.oid, 'TRIGGER') AND has_schema_privilege(n.oid, 'USAGE'),
  format('CREATE OR REPLACE TRIGGER idempotency_verify_rows AFTER INSERT OR UPDATE OR DELETE ON %s
    FOR EACH ROW EXECUTE FUNCTION idempotency_verify.note()', name),
  format('CREATE OR REPLACE TRIGGER idempotency_verify_truncate AFTER TRUNCATE ON %s
    EXECUTE FUNCTION idempotency_verify.note()', name)
FROM pg_class AS c
JOIN pg_namespace AS n ON n.oid = relnamespace,
format('%I.%I', nspname, relname) AS name
WHERE relkind = 'r'
AND nspname !~ '^(pg_|(information_schema|idempotency_verify)$)'
AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = 'idempotency_verify_truncate')
AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')
AND coalesce(pg_partition_root(c.oid), c.oid) NOT IN (SELECT idempotency_verify.key_tables())
AND coalesce(obj_description(c.oid, 'pg_class'), '') NOT LIKE '% sends requests; idempotency keys %'
AND c.oid NOT IN (SELECT conrelid FROM pg_constraint WHERE conname = 'made_by_pg_idempotency')
AND relname <> 'idempotency_settings'
AND NOT EXISTS (
  SELECT FROM json_array_elements_text($1) AS ignored, replace(replace(ignored, '_', '\_'), '*', '%') AS pattern
  WHERE relname LIKE pattern OR nspname || '.' || relname LIKE pattern))";

/// A deferred trigger writes after the key is completed, so all rows of a transaction count together.
constexpr std::string_view take_sql = R"(
WITH taken AS (DELETE FROM idempotency_verify.changes RETURNING *)
SELECT DISTINCT name, bool_or(has_key) OVER (PARTITION BY transaction) FROM taken)";

}  // namespace

Watch::Watch(const std::string& conninfo, const std::vector<std::string>& ignored)
    : pool_(conninfo, 1), ignored_(nlohmann::json(ignored).dump()) {
    run(lock_sql);
    remove();
}

void Watch::reset() {
    run(install_sql);
    run(check_keys_sql);
    // Each table has a transaction of its own, so that we never hold one lock while we wait for another.
    for (const idempotency::Row& table : run(new_tables_sql, {ignored_})) {
        if (table[1].as<bool>()) {
            run(table[2].text());
            run(table[3].text());
        } else {
            unwatched_.insert(table[0].as<std::string>());
        }
    }
    run(take_sql);
}

Changes Watch::take() {
    Changes changes;
    for (const idempotency::Row& row : run(take_sql)) {
        (row[1].as<bool>() ? changes.keyed : changes.outside).insert(row[0].as<std::string>());
    }
    return changes;
}

void Watch::remove() { run(remove_sql); }

idempotency::Rows Watch::run(std::string_view sql, const std::vector<idempotency::Parameter>& parameters) {
    std::optional<idempotency::Rows> rows;
    pool_.run([&](idempotency::Transaction& transaction) {
        transaction.queue("SET LOCAL search_path = pg_catalog, pg_temp");
        transaction.queue("SET LOCAL client_min_messages = warning");
        rows = transaction.execute(sql, parameters);
    });
    return *rows;
}

}  // namespace verify
