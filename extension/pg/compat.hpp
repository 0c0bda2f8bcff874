// Every difference between the server versions that we support (15 to 18), and nothing else.
// Used by the subjects, which are written for the newest version.
#pragma once

#include "pg/server.hpp"

#if PG_VERSION_NUM < 150000 || PG_VERSION_NUM >= 190000
#error "pg_idempotency supports PostgreSQL 15 to 18"
#endif

#if PG_VERSION_NUM >= 160000
extern "C" {
#include <varatt.h>
}
#endif

namespace pg {

/// Where the executor keeps the CHECK constraints of a table that it has prepared. It prepares them if this is null.
inline ExprState**& prepared_checks(ResultRelInfo& target) {
#if PG_VERSION_NUM >= 180000
    return target.ri_CheckConstraintExprs;
#else
    return target.ri_ConstraintExprs;
#endif
}

inline bool is_enforced([[maybe_unused]] const ConstrCheck& check) {
#if PG_VERSION_NUM >= 180000
    return check.ccenforced;
#else
    return true;
#endif
}

}  // namespace pg
