// Completing a key with its final response.
#pragma once

#include "keys/key_table.hpp"

namespace idempotency {

/// @throws pg::ServerError 54000 if a response of this size is larger than idempotency.response_limit
void check_size(std::size_t bytes);

/// Stores the final response of a key that this transaction started. If the transaction has deleted the principal, and so the key, it may
/// commit without a stored response if no retry can run.
/// @param claim the jsonb that idempotency_close was given, which tells what a retry would do
/// @throws pg::ServerError IK003 if this transaction has no such key in progress
/// @return false if nothing was stored because the row lacks the mark of StartedRow::marked_by
bool complete(const KeyTable& table, const Uuid& principal_id, const Uuid& key, const Response& response,
              std::optional<Datum> claim = std::nullopt);

/// For a key whose row is gone. sql/requests/deleted_principal.sql has the rule.
/// @throws pg::ServerError IK003 unless its principal was deleted, and its retry is sure to get a 401
void require_no_retry(const char* schema, const Uuid& principal_id, std::optional<Datum> claim);

/// The row of a key that this transaction started.
/// @throws pg::ServerError IK003 if this transaction has no such key in progress
[[nodiscard]] const StartedRow& started_row(const Uuid& principal_id, const Uuid& key);

/// Ends a key in progress without a response, so that the next request with it runs.
void give_back(const KeyTable& table, const Uuid& principal_id, const Uuid& key);

}  // namespace idempotency
