// Raw DEFLATE (RFC 1951) of a whole body. PostgreSQL cannot compress what is encrypted, so we compress before we seal.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace idempotency {

/// Compresses at the fastest level.
/// @param bytes at least one byte, and less than 4 GiB
/// @return nothing if the result would not be shorter
/// @throws std::runtime_error if zlib cannot start
[[nodiscard]] std::optional<std::string> deflate_if_shorter(std::string_view bytes);

/// @param deflated less than 4 GiB. The result has no limit, so pass only bytes that have been authenticated.
/// @return nothing unless the bytes are one whole stream
/// @throws std::runtime_error if zlib cannot start, or std::bad_alloc
[[nodiscard]] std::optional<std::string> inflate(std::string_view deflated);

}  // namespace idempotency
