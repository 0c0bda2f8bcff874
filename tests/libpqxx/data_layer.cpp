// The SQL of a service in a shared library with hidden visibility. service.cpp calls these functions by their names.
#include <idempotency/adapters/libpqxx.hpp>

// An application can have these names, and still use our namespace.
struct ConnectionHandle {};
struct Loan {};
using namespace idempotency::libpqxx;
static_assert(std::is_class_v<ConnectionHandle> && std::is_class_v<Loan>);

namespace {

namespace libpqxx = idempotency::libpqxx;

void write_order(auto& connection_or_database) {
    libpqxx::Work work(connection_or_database);
    work.exec("INSERT INTO conformance.effects VALUES ('order')");
    work.commit();
}

}  // namespace

extern "C" {

[[gnu::visibility("default")]] void write_with_database(const libpqxx::Database& database) { write_order(database); }

[[gnu::visibility("default")]] void write_with_connection(pqxx::connection& connection) { write_order(connection); }
}
