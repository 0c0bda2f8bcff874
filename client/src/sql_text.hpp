// Tells the kind of a statement from its text.
// Called by transactions. A wrong guess must never let work commit: the server has the last word.
#pragma once

#include <string_view>

namespace idempotency {

[[nodiscard]] bool opens_transaction(std::string_view sql);
[[nodiscard]] bool commits_transaction(std::string_view sql);
[[nodiscard]] bool ends_transaction(std::string_view sql);
[[nodiscard]] bool sets_savepoint(std::string_view sql);

/// The other functions read only the first statement, since the server refuses a text with several in a pipeline.
/// Use this one for a text that is not sent.
[[nodiscard]] bool only_ends_transaction(std::string_view sql);

/// These two are about advisory locks of the session, which outlive a transaction.
[[nodiscard]] bool takes_advisory_lock(std::string_view sql);
[[nodiscard]] bool releases_advisory_lock(std::string_view sql);

[[nodiscard]] bool may_set_role(std::string_view sql);
[[nodiscard]] bool may_set_read_only(std::string_view sql);

/// Whether it is SET without LOCAL, or RESET, for this setting.
/// @param name in upper case
[[nodiscard]] bool sets_for_session(std::string_view sql, std::string_view name);

}  // namespace idempotency
