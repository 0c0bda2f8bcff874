// The SQLSTATEs of the product, class IK. docs/errors.md says what to do about each.
// Raised by the extension, and handled by the client library.
#pragma once

#include <string_view>

namespace idempotency::sqlstate {

/// The first request with this key is still running. The client gets a 409 request_in_progress.
inline constexpr std::string_view request_in_progress = "IK001";
/// A transaction that started a key reached COMMIT without idempotency_complete.
inline constexpr std::string_view key_left_in_progress = "IK002";
/// idempotency_complete for a key that this transaction did not start.
inline constexpr std::string_view key_not_in_progress = "IK003";
/// A status that is not final for the function it was given to.
inline constexpr std::string_view status_not_final = "IK004";
/// The table idempotency_keys is missing, or is not the expected one.
inline constexpr std::string_view table_not_expected = "IK005";
/// The key is unknown, and so old that it may have been forgotten, or too far in the future. See idempotency.refuse_late_retries.
inline constexpr std::string_view key_out_of_time = "IK006";
/// A success whose effect was rolled back, or an error whose effect was not.
inline constexpr std::string_view effect_mismatch = "IK007";
/// An attempt with own commits wants to commit, but a retry has taken its key over.
inline constexpr std::string_view attempt_replaced = "IK008";

}  // namespace idempotency::sqlstate
