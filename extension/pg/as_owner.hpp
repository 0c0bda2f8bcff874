// Runs the statements of a scope with the privileges of a table's owner.
#pragma once

#include <exception>

#include "pg/boundary.hpp"

namespace pg {

/// Switches to the role that owns a table until the end of the scope, in the way that VACUUM does. The owner's code,
/// such as a trigger, then runs with only the owner's privileges, finds none of the caller's functions on the search
/// path, and leaves no setting behind. If an exception leaves the scope, PostgreSQL restores the role and the settings
/// when it aborts the (sub)transaction.
///
/// The owner of the schema can rename the schema and replace any table in it. So lock the table first, take the owner
/// and the name from the locked table, and use no other name in this scope. No lock keeps the schema from being
/// renamed between two statements, which is why docs/guarantees.md asks for a schema with a trusted owner.
class AsOwner {
public:
    /// @param options 0, or SECURITY_NOFORCE_RLS
    /// @throws ServerError
    explicit AsOwner(Oid owner, int options = 0) : exceptions_(std::uncaught_exceptions()), level_(NewGUCNestLevel()) {
        GetUserIdAndSecContext(&user_, &context_);
        SetUserIdAndSecContext(owner,
                               context_ | SECURITY_LOCAL_USERID_CHANGE | SECURITY_RESTRICTED_OPERATION | options);
        call([] {
            (void)set_config_option("search_path", "pg_catalog, pg_temp", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE,
                                    true, 0, false);
        });
    }
    ~AsOwner() {
        if (std::uncaught_exceptions() == exceptions_) {
            AtEOXact_GUC(false, level_);
            SetUserIdAndSecContext(user_, context_);
        }
    }
    AsOwner(const AsOwner&) = delete;
    AsOwner& operator=(const AsOwner&) = delete;

private:
    int exceptions_;
    int level_;
    Oid user_ = InvalidOid;
    int context_ = 0;
};

/// The quoted name of an open table, qualified with the current name of its schema. May raise a server error.
inline const char* name_of(Relation table) {
    return quote_qualified_identifier(get_namespace_name(RelationGetNamespace(table)), RelationGetRelationName(table));
}

}  // namespace pg
