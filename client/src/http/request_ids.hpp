// Reads a request's Idempotency-Key and correlation id, and makes random UUIDs and the names of our savepoints.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "idempotency/core/uuid.hpp"
#include "idempotency/http.hpp"

namespace idempotency {

/// @param bytes at most 256
/// @throws std::runtime_error if the system has no random numbers
void fill_with_random(std::span<std::uint8_t> bytes);

/// @throws std::runtime_error if the system has no random numbers
[[nodiscard]] Uuid random_uuid();

/// The header Correlation-Id if it has 1 to 128 visible ASCII characters, and otherwise a new id.
[[nodiscard]] std::string correlation_id_of(const http::Request& request);

/// The value of the header with the key. If the header is repeated, its values become a list, which the database
/// refuses.
[[nodiscard]] std::optional<std::string> key_of(const http::Request& request, std::string_view header);

/// The quoted name of one of our savepoints. It has a random part, so that no handler can know it.
/// @param level 0 for the savepoint in front of the handler, and more for inner transactions
[[nodiscard]] std::string savepoint_name(std::size_t level);

}  // namespace idempotency
