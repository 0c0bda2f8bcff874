// The one check of the database's version. A new library serves the SQL functions of an earlier version until
// ALTER EXTENSION updates them, provided that they include every function that the library calls.
#pragma once

#include "pg/server.hpp"

namespace idempotency {

/// The schema of the extension in this database, or InvalidOid if it is not installed. Needs no privilege, and reads
/// the catalog only after a function has changed.
[[nodiscard]] Oid extension_schema();

/// Refuses a database that lacks some of those functions, because another role could have created one under that name.
/// @param schema that of the extension, for the hint
/// @throws pg::ServerError 55000, with the statements that update the database
void require_supported_version(const char* schema);

}  // namespace idempotency
