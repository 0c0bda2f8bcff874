// The one check of the database's version. A new library serves the SQL functions of an earlier version until
// ALTER EXTENSION updates them, provided that they include every function that the library calls.
#pragma once

#include "pg/server.hpp"

namespace idempotency {

/// The extension in this database. Both members are 0 if it is not installed.
struct Installation {
    Oid schema = InvalidOid;
    int major_version = 0;
};

/// Needs no privilege, and reads the catalog only after a function has changed.
[[nodiscard]] Installation installation();

/// Refuses a database that lacks some of those functions, because another role could have created one under that name.
/// @param schema that of the extension, for the hint
/// @throws pg::ServerError 55000, with the statements that update the database
void require_supported_version(const char* schema);

/// Refuses a database whose functions compare the fingerprints of different secrets, and so would take a retry for a
/// changed request, and let it replace a draft.
/// @throws pg::ServerError as require_supported_version() does
void require_version_for_sealing(const char* schema);

}  // namespace idempotency
