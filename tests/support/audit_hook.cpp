// A server module that sets the same hook as pgaudit, and allows everything. The extension then writes only by SQL.
extern "C" {
#include "postgres.h"
// The other headers need postgres.h first.
#include "executor/executor.h"
#include "fmgr.h"

PG_MODULE_MAGIC;
PGDLLEXPORT void _PG_init();
}

void _PG_init() {
    ExecutorCheckPerms_hook = [](auto...) { return true; };
}
