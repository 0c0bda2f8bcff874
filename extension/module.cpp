// PostgreSQL calls this when it loads the library. Each SQL function is defined by PG_ENTRY in the file of its name.
#include "pg/server.hpp"
#include "citus.hpp"
#include "deferred.hpp"
#include "http/rest_of_message.hpp"
#include "settings.hpp"
#include "started_keys.hpp"

extern "C" {

PG_MODULE_MAGIC;

void _PG_init(void) {
    idempotency::settings::define();
    idempotency::started_keys::watch_transactions();
    idempotency::rest_of_message::watch_transactions();
    idempotency::deferred::watch_transactions();
    idempotency::citus::watch_transactions();
    // A session now keeps up to 8 MB of freed memory, as glibc goes by the largest block that was ever freed. By default it returns 128 KB and more
    // to the system after each large response, and takes it again for the next one. PostgreSQL needs more than 1 MB to parse 60 KB of JSON.
    pfree(palloc(Size{4} * 1024 * 1024));
}

}  // extern "C"
