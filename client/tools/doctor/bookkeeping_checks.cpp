// Checks the names in the setting bookkeeping_tables. The server ignores a name that is no table,
// and nobody would notice.
// Read by examine.cpp.
#include "check.hpp"
#include "doctor_sql.hpp"

namespace doctor {

std::vector<Check> bookkeeping_checks() {
    return {{.name = "bookkeeping",
             .about = "each name in bookkeeping_tables is a table",
             .needs = Needs::bookkeeping,
             .in_schema = true,
             .sql = sql::bookkeeping}};
}

}  // namespace doctor
