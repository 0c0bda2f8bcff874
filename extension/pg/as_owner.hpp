// The privileges of a table's owner, for the length of a scope.
// Used by cleanup, mark and principals.
#pragma once

#include <exception>

#include "pg/boundary.hpp"

namespace pg {

/// As for VACUUM, code of the owner, such as a trigger, runs with no other privileges, finds no function of the caller,
/// and leaves no setting behind. If an exception leaves the scope, the server ends all that with the failed
/// (sub)transaction.
///
/// The owner of the schema can rename it and replace any table in it. So lock the table first, take the owner and the
/// name from the locked table, and use no other name in this scope.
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

/// The name of an open table, with the present name of its schema, and quoted. May raise a server error.
inline const char* name_of(Relation table) {
    return quote_qualified_identifier(get_namespace_name(RelationGetNamespace(table)), RelationGetRelationName(table));
}

}  // namespace pg
