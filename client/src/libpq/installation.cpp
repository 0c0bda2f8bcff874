// Asks the database which of our functions it has.
#include "installation.hpp"

#include <string>

#include "program_error.hpp"
#include "transaction_state.hpp"

namespace idempotency {

bool stores_headers(Transaction& transaction) {
    constexpr std::string_view sql =
        "SELECT FROM pg_proc WHERE proname = 'idempotency_end_with_headers' AND pg_function_is_visible(oid)";
    TransactionAccess::State& state = *TransactionAccess::state(transaction);
    state.use();
    if (!state.session->stores_headers) {
        state.session->stores_headers = !transaction.execute(sql).empty();
    }
    return state.session->stores_headers;
}

void require_stored_headers(Transaction& transaction) {
    if (!stores_headers(transaction)) {
        throw ProgramError("the database has pg_idempotency 1.0, which stores no redirect and no body but JSON. " +
                           std::string(how_to_install));
    }
}

}  // namespace idempotency
