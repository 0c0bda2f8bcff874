// What the shortcut requires of the tables idempotency_keys and principals.
#pragma once

#include <optional>

#include "pg/server.hpp"

namespace idempotency::shortcut {

/// The columns of idempotency_keys, in their order.
enum class Column {
    principal_id,
    key,
    action,
    request_sha256,
    state,
    response_status,
    response_body,
    resource_id,
    created_at,
    expires_at,
};
constexpr int column_count = 10;

/// Every relation that a claim touches.
struct StandardTables {
    Oid keys;
    Oid keys_index;  ///< the primary key
    Oid expiry_index;
    Oid toast_table;
    Oid principals;
    Oid principals_index;  ///< the primary key
};

/// Checks that idempotency_keys lacks nothing: it has our columns in our order, our two indexes, and an enabled,
/// immediate foreign key to principals. That table may be the application's, because a foreign key only locks a row
/// there. May raise a server error.
/// @param keys has no additions in the sense of table_additions.hpp, and a trigger
[[nodiscard]] std::optional<StandardTables> find_standard_tables(Relation keys, Relation principals);

}  // namespace idempotency::shortcut
