// A plugin that brings its own copy of OpenSSL, and destroys its Pool before it is unloaded. Loaded by plugin_host.cpp.
#include <idempotency/pool.hpp>

extern "C" void query(const char* conninfo) {
    idempotency::Pool pool(conninfo, 1, {.acquire_timeout = std::chrono::minutes(5)});
    pool.run([](idempotency::Transaction& transaction) { transaction.execute("SELECT 1"); });
}
