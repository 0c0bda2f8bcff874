// Guesses the kind of a statement from its text, for the class Transaction. A wrong guess must never let work commit,
// so Transaction also checks the transaction status that PostgreSQL reports.
#pragma once

#include <string_view>

namespace idempotency {

/// A quick test for the usual statements. If it returns true, the statement does nothing that this file looks for.
[[nodiscard]] bool is_ordinary(std::string_view sql);

[[nodiscard]] bool opens_transaction(std::string_view sql);
[[nodiscard]] bool commits_transaction(std::string_view sql);
[[nodiscard]] bool ends_transaction(std::string_view sql);
[[nodiscard]] bool sets_savepoint(std::string_view sql);

/// Whether the text ends the transaction and has no second statement. In a transaction that the handler opens, we
/// replace such a text with a command for a savepoint. "COMMIT; INSERT ..." gives false, because replacing it would
/// drop the INSERT. The functions above need no such check, because they examine SQL for a pipeline, where PostgreSQL
/// refuses multiple statements in one text.
[[nodiscard]] bool only_ends_transaction(std::string_view sql);

/// These two functions look for session-level advisory locks, which outlive a transaction.
[[nodiscard]] bool takes_advisory_lock(std::string_view sql);
[[nodiscard]] bool releases_advisory_lock(std::string_view sql);

[[nodiscard]] bool may_set_role(std::string_view sql);
[[nodiscard]] bool may_set_read_only(std::string_view sql);

/// Whether the statement is SET without LOCAL, or RESET, for this setting.
/// @param name in upper case
[[nodiscard]] bool sets_for_session(std::string_view sql, std::string_view name);

}  // namespace idempotency
