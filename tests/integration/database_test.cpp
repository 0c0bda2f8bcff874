// The database side by itself: the table's model, the cleanup, and the fingerprint.
// Run by tests/integration/run.sh.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <fstream>
#include <future>

#include "idempotency/pool.hpp"
#include "test_database.hpp"
#include "tools/doctor/model.hpp"

namespace {

class DatabaseTest : public ::testing::Test {
protected:
    /// Inserts keys that expired an hour ago, one second apart, the oldest first in key order.
    void insert_expired(int count) const {
        database.value(
            "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at)"
            " SELECT '" +
            principal +
            "', ('01890a5d-ac96-7b7c-8f89-' || lpad(n::text, 12, '0'))::uuid, 'x', sha256('x'),"
            " now() - interval '1 hour' + n * interval '1 second' FROM generate_series(1, " +
            std::to_string(count) + ") AS n");
    }
    [[nodiscard]] std::string keys() const { return database.value("SELECT count(*) FROM idempotency_keys"); }

    TestDatabase database;
    std::string principal = database.new_principal();
};

}  // namespace

using Migration = DatabaseTest;
using CleanupJob = DatabaseTest;

TEST_F(Migration, MatchesDataModel) {
    std::string columns;
    for (const auto& [name, type, not_null, default_value] : doctor::model::columns) {
        columns += std::string(name) + " " + std::string(type) + (not_null ? " not null" : "");
        columns += (default_value.empty() ? "" : " default " + std::string(default_value)) + "\n";
    }
    EXPECT_EQ(database.value(R"(
        SELECT string_agg(concat_ws(' ', attname, format_type(atttypid, atttypmod), CASE WHEN attnotnull THEN 'not null' END,
                          'default ' || pg_get_expr(adbin, adrelid)) || E'\n', '' ORDER BY attnum)
        FROM pg_attribute LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
        WHERE attrelid = 'idempotency_keys'::regclass AND attnum > 0 AND NOT attisdropped)"),
              columns);
    std::string constraints;
    for (const auto& [name, definition] : doctor::model::constraints) {
        constraints += std::string(name) + " " + std::string(definition) + "\n";
    }
    // Newer servers list NOT NULL as constraints too.
    EXPECT_EQ(database.value(R"(
        SELECT string_agg(conname || ' ' || pg_get_constraintdef(oid) || E'\n', '' ORDER BY contype)
        FROM pg_constraint WHERE conrelid = 'idempotency_keys'::regclass AND contype <> 'n')"),
              constraints);
    EXPECT_EQ(database.value("SELECT string_agg(pg_get_indexdef(indexrelid), E'\\n' ORDER BY indexrelid) FROM pg_index"
                             " WHERE indrelid = 'idempotency_keys'::regclass"),
              "CREATE UNIQUE INDEX idempotency_keys_pkey ON public.idempotency_keys USING btree (principal_id, key)\n"
              "CREATE INDEX idempotency_keys_expires_at_idx ON public.idempotency_keys " +
                  std::string(doctor::model::index));
}

TEST_F(CleanupJob, DeletesExpiredInBatches) {
    insert_expired(25);
    database.value("UPDATE idempotency_keys SET expires_at = now() + interval '1 hour' WHERE key::text LIKE '%25'");
    database.value(
        "CREATE TABLE deletions (transaction_id xid8); GRANT INSERT ON deletions TO idempotency_owner;"
        "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS"
        " 'BEGIN INSERT INTO public.deletions VALUES (pg_current_xact_id()); RETURN NULL; END';"
        "CREATE TRIGGER note AFTER DELETE ON idempotency_keys FOR EACH ROW EXECUTE FUNCTION note()");
    database.value("CALL idempotency_cleanup(10)");
    EXPECT_EQ(keys(), "1");
    EXPECT_EQ(database.value(
                  "SELECT string_agg(n::text, ' ') FROM (SELECT count(*) AS n FROM deletions GROUP BY transaction_id"
                  " ORDER BY min(transaction_id)) AS batches"),
              "10 10 4");
}

TEST_F(CleanupJob, Idempotent) {
    insert_expired(5);
    database.value("CALL idempotency_cleanup()");
    database.value("CALL idempotency_cleanup()");
    EXPECT_EQ(keys(), "0");
}

TEST_F(CleanupJob, StopsOnCancel) {
    insert_expired(25);
    database.value(
        "CREATE FUNCTION stop_at_gate() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS"
        " 'BEGIN PERFORM pg_advisory_xact_lock_shared(7); RETURN OLD; END';"
        "CREATE TRIGGER gate BEFORE DELETE ON idempotency_keys FOR EACH ROW WHEN (OLD.key::text LIKE '%15')"
        " EXECUTE FUNCTION stop_at_gate()");
    std::string error;
    idempotency::Pool pool(database.conninfo(), 1);
    pool.run([&](idempotency::Transaction& transaction) {
        // The second batch is held by the trigger: there it is cancelled.
        transaction.execute("SELECT FROM pg_advisory_xact_lock(7)");
        auto cleanup = std::async(std::launch::async, [&] {
            try {
                database.value("CALL idempotency_cleanup(10)");
            } catch (const std::exception& cancelled) {
                error = cancelled.what();
            }
        });
        database.wait_until(
            "SELECT count(*) = 1 FROM pg_stat_activity WHERE query LIKE 'CALL%' AND wait_event_type = 'Lock'");
        database.value(
            "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query LIKE 'CALL%' AND wait_event_type = 'Lock'");
        cleanup.wait();
    });
    EXPECT_THAT(error, ::testing::HasSubstr("canceling statement due to user request"));
    EXPECT_EQ(keys(), "15");  // the committed batch stays deleted
    database.value("CALL idempotency_cleanup(10)");
    EXPECT_EQ(keys(), "0");
}

TEST(ServerFingerprint, PublishedVectors) {
    const TestDatabase database;
    std::ifstream file(SOURCE_FOLDER "/tests/vectors/fingerprint.json");
    const std::string vectors(std::istreambuf_iterator<char>(file), {});
    EXPECT_EQ(
        database.value("SELECT count(*) || ' agree' FROM json_array_elements($vectors$" + vectors + R"($vectors$) AS one
        WHERE encode(idempotency_fingerprint(one->>'method', one->>'path', decode(one->>'body', 'hex')), 'hex') = coalesce(one->>'in_plain_row', one->>'sha256'))"),
        std::to_string(nlohmann::json::parse(vectors).size()) + " agree");
}

TEST(ServerFingerprint, BodyOfAHundredMegabytes) {
    const TestDatabase database;
    EXPECT_EQ(database.value(R"(
        SELECT idempotency_fingerprint('POST', '/a', convert_to('[' || repeat('{"b": 1.0, "a": "0123456789"},', 3600000) || '0]', 'UTF8')) =
               sha256(convert_to(E'POST\n/a\n[' || repeat('{"a":"0123456789","b":1},', 3600000) || '0]', 'UTF8')))"),
              "t");
}
