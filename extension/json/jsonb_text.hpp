// Prints jsonb for a replay.
#pragma once

#include "pg/server.hpp"

namespace idempotency {

/// Converts a Datum of the type jsonb to one of the type text, with the same bytes as from jsonb_out.
/// @throws pg::ServerError
[[nodiscard]] Datum text_of(Datum jsonb);

}  // namespace idempotency
