// The settings that a Pool gives each new connection, unless its user has chosen others.
#pragma once

#include <libpq-fe.h>

#include "idempotency/pool.hpp"

namespace idempotency {

/// Sets client_encoding and lock_timeout, as pool.hpp describes.
/// @throws Error 08001
void set_session_defaults(PGconn* connection, const PoolOptions& options);

}  // namespace idempotency
