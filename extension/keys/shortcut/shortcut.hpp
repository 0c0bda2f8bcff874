// Claims, marks and completes the usual key without SQL, through the routines that the executor itself calls. That
// saves starting an executor, preparing the CHECK, and a query for each check of the foreign key.
//
// SQL decides, and this shortcut only saves time. It applies if the tables are exactly as we install them, the role has
// the privileges, and no other transaction is in the way. In every other case a function changes nothing and says so,
// and the caller runs its statement. So waiting, conflicts and their errors have no second implementation.
//
// Each function can still throw pg::ServerError for what no statement would survive either, such as a full disk. With
// client_min_messages = debug1, each one reports its success.
#pragma once

#include <variant>

#include "keys/key_row.hpp"

namespace idempotency::shortcut {

/// Where claim() has put a new row.
struct Inserted {
    Oid table = InvalidOid;
    ItemPointerData position{};
};

/// std::monostate leaves the key to SQL.
using Claimed = std::variant<std::monostate, Inserted, KeyColumns>;

/// Inserts a row in progress and locks its principal, as the foreign key would. If the key is completed already, this
/// returns the columns of its row instead.
[[nodiscard]] Claimed claim(const char* schema, const Request& request, const NewRow& row);

/// Does the UPDATE of KeyTable::complete().
/// @return false if it leaves the key to SQL
[[nodiscard]] bool complete(const char* schema, const StartedRow& started, const Uuid& principal_id, const Uuid& key,
                            const Response& response);

/// Sets the first mark of an attempt that is still running.
/// @param owner of the table, whose privileges count for a mark
/// @return false if it leaves the key to SQL
[[nodiscard]] bool mark(const char* schema, Oid owner, const Uuid& principal_id, const Uuid& key, const Uuid& attempt);

}  // namespace idempotency::shortcut
