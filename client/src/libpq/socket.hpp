// What the library does to the socket of a libpq connection.
#pragma once

#include <libpq-fe.h>

#include "idempotency/error.hpp"

namespace idempotency {

/// Makes TCP give up on a silent host after ten seconds. Each parameter that the user has set stays as it is.
/// @throws std::bad_alloc
void set_default_keepalives(PGconn* connection);

/// Switches our default of tcp_user_timeout off, or on again. Linux applies that timeout also to a healthy server that
/// is too busy to read, once its buffer is full. A timeout that the application has set stays as it is.
void allow_slow_reader(PGconn* connection, bool allows) noexcept;

/// Whether the server's host acknowledges our packets, which it does even while PostgreSQL reads nothing.
[[nodiscard]] bool is_host_responding(const PGconn* connection) noexcept;

/// Breaks a connection without waiting for PostgreSQL, so that its ConnectionSource replaces it.
void cut_connection(PGconn* connection) noexcept;

/// Cuts the connection if a statement of ours has found it read-only, unless too many were cut in the last second.
/// @throws Error detail::discarded_read_only() after a cut
void discard_if_read_only(PGconn* connection, const Error& error);

}  // namespace idempotency
