// Databases for tests.
#include "test_database.hpp"

#include <gtest/gtest.h>
#include <libpq-fe.h>
#include <unistd.h>

#include <atomic>
#include <chrono>
#include <cstdlib>
#include <memory>
#include <stdexcept>
#include <thread>

namespace {

std::string with_database(const std::string& name) {
    const char* const server = std::getenv("IDEMPOTENCY_TEST_CONNINFO");
    if (server == nullptr) {
        throw std::runtime_error(
            "set IDEMPOTENCY_TEST_CONNINFO to a cluster of tests/support/cluster.sh, or run make check");
    }
    return std::string(server) + " dbname=" + name;
}

std::string on_server(const std::string& sql) { return Database(with_database("postgres")).value(sql); }

void run_program(const std::string& command) {
    if (std::system(command.c_str()) != 0) {
        throw std::runtime_error("failed: " + command);
    }
}

/// Several test processes may come at once: one prepares the template, the others wait for it.
void prepare_template() {
    const std::unique_ptr<PGconn, decltype(&PQfinish)> lock(PQconnectdb(with_database("postgres").c_str()), PQfinish);
    PQclear(PQexec(lock.get(), "SELECT pg_advisory_lock(1)"));
    if (on_server("SELECT datistemplate FROM pg_database WHERE datname = 'idempotency_test_template'") == "t") {
        return;
    }
    on_server("DROP DATABASE IF EXISTS idempotency_test_template");
    on_server("CREATE DATABASE idempotency_test_template");
    const std::string conninfo = "'" + with_database("idempotency_test_template") + "'";
    run_program("'" SOURCE_FOLDER "/migrations/migrate' up " + conninfo + " >/dev/null");
    run_program("psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname " + conninfo +
                " --file '" SOURCE_FOLDER "/client/examples/orders/schema.sql'");
    on_server("ALTER DATABASE idempotency_test_template IS_TEMPLATE true");
}

std::string new_name() {
    static std::atomic<int> count = 0;
    return "test_" + std::to_string(getpid()) + "_" + std::to_string(++count);
}

}  // namespace

std::string Database::value(const std::string& sql) const {
    const std::unique_ptr<PGconn, decltype(&PQfinish)> connection(PQconnectdb(conninfo_.c_str()), PQfinish);
    PQsetNoticeProcessor(
        connection.get(), [](void*, const char*) {}, nullptr);
    const std::unique_ptr<PGresult, decltype(&PQclear)> result(PQexec(connection.get(), sql.c_str()), PQclear);
    const ExecStatusType status = PQresultStatus(result.get());
    if (status != PGRES_TUPLES_OK && status != PGRES_COMMAND_OK) {
        throw std::runtime_error(PQerrorMessage(connection.get()));
    }
    return PQntuples(result.get()) > 0 && PQnfields(result.get()) > 0 ? PQgetvalue(result.get(), 0, 0) : "";
}

TestDatabase::TestDatabase() : TestDatabase(new_name()) {}

TestDatabase::TestDatabase(const std::string& name) : Database(with_database(name)), name_(name) {
    static const bool prepared = (prepare_template(), true);
    (void)prepared;
    on_server("CREATE DATABASE " + name_ + " TEMPLATE idempotency_test_template");
}

TestDatabase::~TestDatabase() { EXPECT_NO_THROW(on_server("DROP DATABASE " + name_ + " WITH (FORCE)")); }

std::string TestDatabase::new_principal() const {
    return value("INSERT INTO principals (id) VALUES (gen_random_uuid()) RETURNING id");
}

void TestDatabase::wait_until(const std::string& sql) const {
    const auto deadline = std::chrono::steady_clock::now() + std::chrono::seconds(30);
    while (value(sql) != "t") {
        ASSERT_LT(std::chrono::steady_clock::now(), deadline) << "waited in vain for: " << sql;
        std::this_thread::sleep_for(std::chrono::milliseconds(5));
    }
}
