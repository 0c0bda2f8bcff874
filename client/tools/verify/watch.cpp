// Sees which tables the application changes.
#include "watch.hpp"

#include <algorithm>
#include <boost/algorithm/string/replace.hpp>
#include <nlohmann/json.hpp>
#include <optional>
#include <stdexcept>

#include "statuses.h"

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

/// A request that hangs in its transaction keeps us from dropping the trigger on the keys. All others still have to go.
constexpr std::string_view remove_sql = R"(
DO $$
BEGIN
  IF obj_description(to_regnamespace('idempotency_verify'), 'pg_namespace') = 'idempotency-verify removes this schema.' THEN
    BEGIN
      DROP SCHEMA idempotency_verify CASCADE;
    EXCEPTION WHEN lock_not_available THEN
      DROP FUNCTION IF EXISTS idempotency_verify.note() CASCADE;
    END;
  ELSIF to_regnamespace('idempotency_verify') IS NOT NULL THEN
    RAISE duplicate_schema USING MESSAGE = 'this database has a schema idempotency_verify of its own; rename it';
  END IF;
END $$)";

/// Puts the statuses of an attempt with own commits in the place of their names in braces.
std::string with_statuses(std::string_view sql) {
    std::string text(sql);
    boost::replace_all(text, "{unmarked}", std::to_string(STATUS_UNMARKED));
    boost::replace_all(text, "{marked}", std::to_string(STATUS_MARKED));
    return text;
}

/// Only a key with own commits is committed in progress, and it has the status {unmarked} or {marked}. So a
/// trigger that sees another key in progress runs in the transaction that has claimed it.
/// All but note() can be left from the last run.
constexpr std::string_view install_sql = R"(
DO $$
BEGIN
  IF to_regprocedure('idempotency_verify.note()') IS NOT NULL THEN
    RETURN;
  END IF;
  CREATE SCHEMA IF NOT EXISTS idempotency_verify;
  COMMENT ON SCHEMA idempotency_verify IS 'idempotency-verify removes this schema.';
  CREATE TABLE IF NOT EXISTS idempotency_verify.trial AS SELECT clock_timestamp() AS began;
  CREATE TABLE IF NOT EXISTS idempotency_verify.changes (
    name text, is_session boolean, transaction xid8, savepoint text, statement timestamptz,
    has_key boolean, has_attempt boolean, is_bookkeeping boolean);
  CREATE TABLE IF NOT EXISTS idempotency_verify.marks (transaction xid8, snapshot pg_snapshot, is_freed boolean);
  -- It holds the oid of a table, because a rollback does not undo the change of a sequence.
  CREATE SEQUENCE IF NOT EXISTS idempotency_verify.last_keyed_write MINVALUE 0;

  CREATE OR REPLACE FUNCTION idempotency_verify.key_tables() RETURNS SETOF regclass
  LANGUAGE sql STABLE AS $function$
    SELECT oid FROM pg_class
    WHERE relname = 'idempotency_keys' AND relkind IN ('r', 'p')
    AND relnamespace IN (SELECT pronamespace FROM pg_proc WHERE proname = 'idempotency_begin')
  $function$;

  CREATE OR REPLACE FUNCTION idempotency_verify.keys_without_trigger() RETURNS SETOF regclass
  LANGUAGE sql STABLE AS $function$
    SELECT oid FROM pg_class
    WHERE oid IN (SELECT idempotency_verify.key_tables())
    AND relnamespace IN (SELECT pronamespace FROM pg_proc WHERE proname = 'idempotency_mark')
    AND oid NOT IN (SELECT tgrelid FROM pg_trigger WHERE tgname = 'idempotency_verify_marks')
  $function$;

  -- A transaction holds a lock on its own id, and on that of each open savepoint. The first savepoint is the library's,
  -- around the whole handler. The second one stands for a transaction or a single statement of the handler.
  CREATE OR REPLACE FUNCTION idempotency_verify.savepoint_of_handler() RETURNS text LANGUAGE sql AS $function$
    SELECT transactionid::text FROM pg_locks
    WHERE pid = pg_backend_pid() AND locktype = 'transactionid' AND mode = 'ExclusiveLock'
    ORDER BY age(transactionid) DESC
    OFFSET 2 LIMIT 1
  $function$;

  -- The setting as this session of the application has it. An outdated installation has none.
  CREATE OR REPLACE FUNCTION idempotency_verify.bookkeeping_tables() RETURNS text LANGUAGE plpgsql AS $function$
  DECLARE
    home regnamespace := (SELECT min(pronamespace) FROM pg_proc WHERE proname = 'idempotency_wrote_only');
    tables text;
  BEGIN
    IF home IS NOT NULL THEN
      EXECUTE format('SELECT %s.idempotency_setting(''bookkeeping_tables'')', home) INTO tables;
    END IF;
    RETURN nullif(tables, '');
  EXCEPTION WHEN invalid_parameter_value THEN
    RETURN NULL; -- a wrong value must not fail a statement that would not have read it
  END $function$;

  -- A name without a schema counts for each schema, because a trigger cannot know the search path of the commit.
  CREATE OR REPLACE FUNCTION idempotency_verify.is_listed(written regclass, tables text) RETURNS boolean
  LANGUAGE sql STABLE AS $function$
    SELECT EXISTS (
      SELECT FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace, string_to_table(tables, ',') AS entry
      WHERE c.oid IN (SELECT written UNION SELECT pg_partition_ancestors(written))
      AND parse_ident(entry)::name[] IN (ARRAY[relname], ARRAY[nspname, relname]))
  $function$;

  CREATE OR REPLACE FUNCTION idempotency_verify.note() RETURNS trigger
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  DECLARE
    is_session boolean := TG_ARGV[0];
    keys regclass;
    has_key boolean;
    has_attempt boolean;
    listed text;
  BEGIN
    IF TG_OP = 'UPDATE' THEN
      IF OLD *= NEW THEN -- this compares bytes, so it calls no function of the application
        RETURN NULL;
      END IF;
    END IF;
    FOR keys IN SELECT idempotency_verify.key_tables() LOOP
      EXECUTE format($query$
        SELECT bool_or(NOT is_attempt), bool_or(is_attempt AND created_at >= began)
        FROM %s, coalesce(response_status IN ({unmarked}, {marked}), false) AS is_attempt, idempotency_verify.trial
        WHERE state = 'in_progress'$query$, keys)
      INTO has_key, has_attempt;
      EXIT WHEN has_key OR has_attempt;
    END LOOP;
    IF has_key AND NOT is_session THEN
      PERFORM setval('idempotency_verify.last_keyed_write', TG_RELID::bigint);
    END IF;
    -- Our own row would make bookkeeping mark the key, so our table joins the list until this transaction ends.
    listed := idempotency_verify.bookkeeping_tables();
    IF listed NOT LIKE '%, idempotency_verify.changes' THEN
      PERFORM set_config('idempotency.bookkeeping_tables', listed || ', idempotency_verify.changes', true);
    END IF;
    INSERT INTO idempotency_verify.changes
    VALUES (format('%I.%I', TG_TABLE_SCHEMA, TG_TABLE_NAME), is_session, pg_current_xact_id(),
      CASE WHEN has_key THEN idempotency_verify.savepoint_of_handler() END, statement_timestamp(),
      has_key IS TRUE, has_attempt IS TRUE, idempotency_verify.is_listed(TG_RELID, listed));
    RETURN NULL;
  END $function$;

  -- A stored response keeps a retry from running as a mark does, so each change of an unmarked key counts.
  -- idempotency_mark turns enable_seqscan off, and with that cost the server would compile our query.
  CREATE OR REPLACE FUNCTION idempotency_verify.note_mark() RETURNS trigger
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $function$
  BEGIN
    IF coalesce(OLD.created_at, NEW.created_at) < (SELECT began FROM idempotency_verify.trial) THEN
      RETURN NULL; -- the key of an earlier request
    END IF;
    IF TG_OP = 'INSERT'
      OR TG_OP = 'UPDATE' AND OLD.response_status = {unmarked} AND NEW.response_status <> {unmarked}
    THEN
      INSERT INTO idempotency_verify.marks VALUES (pg_current_xact_id(), pg_current_snapshot(), false);
    ELSIF TG_OP = 'DELETE' AND OLD.response_status = {marked} THEN
      INSERT INTO idempotency_verify.marks VALUES (NULL, NULL, true);
    END IF;
    RETURN NULL;
  END $function$;
END $$)";

/// One transaction needs no trigger on the keys, so we go on if our role or the kind of table does not allow it.
constexpr std::string_view watch_marks_sql = R"(
DO $$
DECLARE
  keys regclass;
BEGIN
  FOR keys IN SELECT idempotency_verify.keys_without_trigger() LOOP
    BEGIN
      EXECUTE format($query$
        CREATE TRIGGER idempotency_verify_marks AFTER UPDATE OR DELETE ON %s
        FOR EACH ROW WHEN (OLD.state = 'in_progress' AND OLD.response_status IN ({unmarked}, {marked}))
        EXECUTE FUNCTION idempotency_verify.note_mark()$query$, keys);
      -- A library that marks first inserts the row with its mark. With first_status, the row replaces a lost one.
      EXECUTE format($query$
        CREATE TRIGGER idempotency_verify_first_marks AFTER INSERT ON %s
        FOR EACH ROW WHEN (NEW.response_status = {marked} AND NOT NEW.response_body ? 'first_status')
        EXECUTE FUNCTION idempotency_verify.note_mark()$query$, keys);
    EXCEPTION WHEN OTHERS THEN
      NULL; -- take() says so if it meets own commits
    END;
  END LOOP;
END $$)";

constexpr std::string_view begin_trial_sql = R"(
WITH forgotten AS (DELETE FROM idempotency_verify.marks)
UPDATE idempotency_verify.trial SET began = clock_timestamp()
RETURNING setval('idempotency_verify.last_keyed_write', 0))";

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
/// The columns tell a store of sessions: that of Django, or one of express-session. Its name can be anything.
constexpr std::string_view new_tables_sql = R"(
SELECT name, has_table_privilege(c.oid, 'TRIGGER') AND has_schema_privilege(n.oid, 'USAGE'),
  format('CREATE OR REPLACE TRIGGER idempotency_verify_rows AFTER INSERT OR UPDATE OR DELETE ON %s
    FOR EACH ROW EXECUTE FUNCTION idempotency_verify.note(%L)', name, is_session),
  format('CREATE OR REPLACE TRIGGER idempotency_verify_truncate AFTER TRUNCATE ON %s
    EXECUTE FUNCTION idempotency_verify.note(%L)', name, is_session)
FROM pg_class AS c
JOIN pg_namespace AS n ON n.oid = relnamespace,
format('%I.%I', nspname, relname) AS name,
LATERAL (SELECT array_agg(attname::text) AS columns FROM pg_attribute WHERE attrelid = c.oid) AS a,
LATERAL (SELECT columns @> '{session_key, session_data, expire_date}' OR columns @> '{sid, sess}' AS is_session) AS s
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

/// A row per transaction and table. A deferred trigger writes after the key is completed, so all rows of a transaction
/// count together. A transaction is marked unless it had committed when the mark was set. An exception block in a
/// function has a savepoint too, so there are never more inner commits than statements.
/// Bookkeeping outside of a handler is left out, because neither mode has anything to do with it.
constexpr std::string_view take_sql = R"(
WITH taken AS (DELETE FROM idempotency_verify.changes RETURNING *),
transactions AS (
  SELECT transaction, bool_or(has_key) AS is_keyed, bool_or(has_attempt) AS has_attempt,
    least(count(DISTINCT coalesce(savepoint, 'none')) FILTER (WHERE has_key AND NOT is_session),
      count(DISTINCT statement) FILTER (WHERE has_key AND NOT is_session)) AS inner_commits
  FROM taken
  GROUP BY transaction)
SELECT name, is_session, is_bookkeeping, transaction, is_keyed, has_attempt, inner_commits,
  EXISTS (
    SELECT FROM idempotency_verify.marks AS mark
    WHERE mark.transaction = t.transaction OR NOT pg_visible_in_snapshot(t.transaction, mark.snapshot)) AS is_marked
FROM transactions AS t
JOIN (SELECT DISTINCT name, is_session, is_bookkeeping, transaction FROM taken) AS tables USING (transaction)
WHERE is_keyed OR has_attempt OR NOT is_bookkeeping)";

constexpr std::string_view trial_sql = R"(
SELECT EXISTS (SELECT FROM idempotency_verify.marks) AS has_mark,
  EXISTS (SELECT FROM idempotency_verify.marks WHERE is_freed) AS has_freed_mark,
  (SELECT min(keys::text) FROM idempotency_verify.keys_without_trigger() AS keys) AS unwatched_keys,
  coalesce((SELECT oid::regclass::text FROM pg_class WHERE oid = last_value::oid), '') AS last_keyed_write
FROM idempotency_verify.last_keyed_write)";

constexpr std::string_view drop_changes_sql = R"(
WITH dropped AS (DELETE FROM idempotency_verify.changes RETURNING *)
SELECT DISTINCT name FROM dropped WHERE NOT is_session)";

/// @param row of take_sql
Tables& tables_for(const idempotency::Row& row, Changes& changes) {
    if (row["is_keyed"].as<bool>()) {
        return changes.keyed;
    }
    if (row["is_bookkeeping"].as<bool>()) {
        return changes.bookkeeping;
    }
    if (row["is_marked"].as<bool>()) {
        return changes.marked;
    }
    return row["is_session"].as<bool>() ? changes.sessions : changes.outside;
}

}  // namespace

Watch::Watch(const std::string& conninfo, const std::vector<std::string>& ignored)
    : pool_(conninfo, 1), ignored_(nlohmann::json(ignored).dump()) {
    run(lock_sql);
    remove();
}

void Watch::reset() {
    run(with_statuses(install_sql));
    run(check_keys_sql);
    run(with_statuses(watch_marks_sql));
    // Each table has a transaction of its own, so that we never hold one lock while we wait for another.
    for (const idempotency::Row& table : run(new_tables_sql, {ignored_})) {
        if (table[1].as<bool>()) {
            run(table[2].text());
            run(table[3].text());
        } else {
            gaps_.unwatched.insert(table[0].as<std::string>());
        }
    }
    drop_changes();
    run(begin_trial_sql);
}

Changes Watch::take() {
    Changes changes;
    std::set<std::string> transactions;
    for (const idempotency::Row& row : run(take_sql)) {
        tables_for(row, changes).insert(row["name"].as<std::string>());
        changes.has_own_commits |= row["has_attempt"].as<bool>();
        if (row["is_keyed"].as<bool>()) {
            changes.inner_commits = std::max(changes.inner_commits, row["inner_commits"].as<int>());
        } else if (!row["is_session"].as<bool>()) {
            transactions.insert(row["transaction"].as<std::string>());
        }
    }
    changes.commits = static_cast<int>(transactions.size());

    const idempotency::Rows rows = run(trial_sql);
    const idempotency::Row trial = rows[0];
    changes.has_own_commits |= trial["has_mark"].as<bool>();
    changes.has_freed_mark = trial["has_freed_mark"].as<bool>();
    changes.last_keyed_write = trial["last_keyed_write"].as<std::string>();
    if (changes.has_own_commits && !trial["unwatched_keys"].is_null()) {
        throw std::runtime_error("to check own-commits mode, this role must be able to create a trigger on " +
                                 trial["unwatched_keys"].as<std::string>());
    }
    return changes;
}

Gaps Watch::gaps() {
    try {
        drop_changes();
    } catch (const idempotency::Error&) {  // NOLINT(bugprone-empty-catch)
        // The tests have dropped our schema, or the database is gone. remove() reports the latter.
    }
    return gaps_;
}

void Watch::drop_changes() {
    for (const idempotency::Row& row : run(drop_changes_sql)) {
        gaps_.unattributed.insert(row["name"].as<std::string>());
    }
}

Removal Watch::remove() {
    run(remove_sql);
    const bool is_gone = run("SELECT to_regnamespace('idempotency_verify') IS NULL")[0][0].as<bool>();
    return is_gone ? Removal::complete : Removal::keys_are_locked;
}

idempotency::Rows Watch::run(std::string_view sql, const std::vector<idempotency::Parameter>& parameters) {
    std::optional<idempotency::Rows> rows;
    pool_.run([&](idempotency::Transaction& transaction) {
        transaction.queue("SET LOCAL search_path = pg_catalog, pg_temp");
        transaction.queue("SET LOCAL jit = off");  // compiling would take longer than any of these queries
        transaction.queue("SET LOCAL client_min_messages = warning");
        rows = transaction.execute(sql, parameters);
    });
    return std::move(rows).value();
}

}  // namespace verify
