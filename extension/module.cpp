// PostgreSQL calls this when it loads the library. Each SQL function is defined by PG_ENTRY in the file of its name.
#include "deferred.hpp"
#include "http/async_claim.hpp"
#include "http/write_after_rollback.hpp"
#include "keys/citus.hpp"
#include "keys/started_keys.hpp"
#include "pg/server.hpp"
#include "settings.hpp"

extern "C" {

PG_MODULE_MAGIC;

void _PG_init(void) {
    idempotency::settings::define();
    idempotency::started_keys::watch_transactions();
    idempotency::write_after_rollback::watch_transactions();
    idempotency::async_claim::watch_transactions();
    idempotency::deferred::watch_transactions();
    idempotency::citus::watch_transactions();
}

}  // extern "C"
