// Completing a key with its final response.
// Used by request.
#pragma once

#include "key_table.hpp"

namespace idempotency {

/// @throws pg::ServerError 54000 if a response of this size is larger than idempotency.response_limit
void check_size(std::size_t bytes);

/// Stores the final response of a key that this transaction started.
/// @throws pg::ServerError IK003 if this transaction has no such key in progress
void complete(const KeyTable& table, const Uuid& principal_id, const Uuid& key, const Response& response);

/// The row of a key that this transaction started.
/// @throws pg::ServerError IK003 if this transaction has no such key in progress
[[nodiscard]] const StartedRow& started_row(const Uuid& principal_id, const Uuid& key);

/// Ends a key in progress without a response, so that the next request with it runs.
void give_back(const KeyTable& table, const Uuid& principal_id, const Uuid& key);

}  // namespace idempotency
