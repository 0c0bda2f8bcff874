// The one check of the database's version. A new library serves the SQL functions of an earlier version until
// ALTER EXTENSION updates them, provided that they include every function that the library calls.
#pragma once

namespace idempotency {

/// Refuses a database that lacks some of those functions, because another role could have created one under that name.
/// @param schema that of the extension, for the hint
/// @throws pg::ServerError 55000, with the statements that update the database
void require_supported_version(const char* schema);

}  // namespace idempotency
