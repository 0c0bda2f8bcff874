// Each of these has to give one error, and that has to be ours. Compiled by run.sh.
#include <idempotency/adapters/libpqxx.hpp>

#include "pool.hpp"

using idempotency::libpqxx::Database;

void make_databases(pqxx::connection& shared, const std::shared_ptr<pqxx::connection>& pointer, Pool& pool) {
    Database([&]() -> pqxx::connection& { return shared; });
    Database([&]() -> const auto& { return pointer; });
    Database([&]() -> const pqxx::connection* { return &shared; });
    Database([&]() mutable { return pool.borrow(); });
    Database([&](int) { return pool.borrow(); });
    Database([&] { pool.borrow(); });
    Database{&pool};
}
