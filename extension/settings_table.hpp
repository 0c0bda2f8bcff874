// The table idempotency_settings, which carries the values of the settings into copies of the database.
#pragma once

namespace idempotency::settings {

/// Applies the values of the table, which a session reads once. It keeps looking for a missing table, because an
/// installation may add it at any time.
/// @throws pg::ServerError
void read_table_once();

}  // namespace idempotency::settings
