// idempotency_complete and idempotency_save_final: store the final response of a request.
#include "keys/complete.hpp"

#include <string>

#include "core/final_status.hpp"
#include "keys/begin.hpp"
#include "keys/started_keys.hpp"
#include "settings.hpp"
#include "sqlstates.hpp"

namespace idempotency {
namespace {

std::string final_statuses_in_words() {
    std::string words = "200 to 299";
    for (const int status : final_error_statuses) {
        words += status == final_error_statuses.back() ? " and " : ", ";
        words += std::to_string(status);
    }
    return words;
}

/// The arguments response_status, response_body and resource_id, three in a row.
Response response_arguments(const pg::Arguments& arguments, int status_index) {
    const int status = arguments.integer(status_index, "response_status");
    if (!is_final(status)) {
        pg::fail(sqlstates::status_not_final, "status " + std::to_string(status) + " is not final",
                 "Final are " + final_statuses_in_words() + ".", "ROLLBACK, so that a retry runs the operation again.");
    }
    if (!arguments.is_null(status_index + 1)) {
        check_size(pg::call([&] { return toast_raw_datum_size(arguments.datum(status_index + 1)); }));
    }
    return {static_cast<std::int16_t>(status),
            arguments.is_null(status_index + 1) ? std::nullopt : std::optional(arguments.datum(status_index + 1)),
            arguments.optional_uuid(status_index + 2)};
}

[[noreturn]] void fail_not_in_progress() {
    pg::fail(sqlstates::key_not_in_progress, "this transaction has no such key in progress",
             "Only the transaction that started a key can complete it, and only once.",
             "Call idempotency_begin first, and complete the key if the outcome is started.");
}

}  // namespace

const StartedRow& started_row(const Uuid& principal_id, const Uuid& key) {
    const StartedRow* const started = started_keys::in_progress(principal_id, key);
    if (started == nullptr) {
        fail_not_in_progress();
    }
    return *started;
}

void check_size(std::size_t bytes) {
    const std::int64_t limit = settings::response_limit();
    if (static_cast<std::int64_t>(bytes) > limit) {
        pg::fail(ERRCODE_PROGRAM_LIMIT_EXCEEDED, "the response is too large to be stored",
                 "It has " + std::to_string(bytes) + " bytes, and idempotency.response_limit allows " +
                     std::to_string(limit) + ".",
                 "Return the id of the resource instead of its content, or set idempotency.response_limit higher.");
    }
}

void require_no_retry(const char* schema, const Uuid& principal_id, std::optional<Datum> claim) {
    static pg::Statement is_deleted("SELECT WHERE %s.idempotency_principal_is_deleted($1, $2)");
    static pg::Statement require("SELECT %s.idempotency_require_no_retry($1, $2, $3)");
    const pg::Spi spi;
    if (is_deleted.execute(schema, {keys_parameter(schema), principal_id}, pg::Sees::now) == 0) {
        fail_not_in_progress();
    }
    const Oid home = pg::call([&] { return get_namespace_oid(schema, false); });
    require.execute(schema, {{REGNAMESPACEOID, ObjectIdGetDatum(home)}, principal_id, {JSONBOID, claim}},
                    pg::Sees::now);
}

bool complete(const KeyTable& table, const Uuid& principal_id, const Uuid& key, const Response& response,
              std::optional<Datum> claim) {
    const StartedRow started = started_row(principal_id, key);  // a copy, because a trigger may start other keys
    const bool is_stored = table.complete(started, principal_id, key, response);
    const bool lacks_mark = !is_stored && started.marked_by;
    if (!is_stored && !lacks_mark) {
        require_no_retry(table.schema(), principal_id, claim);
    }
    started_keys::complete(principal_id, key);
    return !lacks_mark;
}

void give_back(const KeyTable& table, const Uuid& principal_id, const Uuid& key) {
    table.remove_expired({principal_id, key, {}, {}, DT_NOEND, DT_NOEND});
    started_keys::complete(principal_id, key);
}

}  // namespace idempotency

PG_ENTRY(idempotency_complete, JSONBOID, UUIDOID, UUIDOID, INT4OID, JSONBOID, UUIDOID) {
    using namespace idempotency;
    const pg::Arguments arguments(fcinfo);
    const Uuid principal_id = arguments.uuid(0, "principal_id");
    const Uuid key = arguments.uuid(1, "key");
    const Response response = response_arguments(arguments, 2);
    complete(KeyTable(fcinfo->flinfo->fn_oid), principal_id, key, response);
    fcinfo->isnull = !response.body;
    return response.body.value_or(Datum{});
}

// For a caller that had to roll back the whole transaction: begin and complete in one. Somebody else may have been faster with the key, so the
// result is what begin returns from now on.
PG_ENTRY(idempotency_save_final, RECORDOID, UUIDOID, UUIDOID, TEXTOID, BYTEAOID, INT4OID, JSONBOID, UUIDOID,
         INTERVALOID, TIMESTAMPTZOID) {
    using namespace idempotency;
    const pg::Arguments arguments(fcinfo);
    const Request request =
        request_arguments(arguments, arguments.uuid(0, "principal_id"), arguments.uuid(1, "key"), 7);
    const Response response = response_arguments(arguments, 4);
    if (is_success(response.status)) {
        pg::fail(sqlstates::status_not_final, "idempotency_save_final stores errors only",
                 "A success has to commit together with its effect.", "Call idempotency_complete for it.");
    }
    const KeyTable table(fcinfo->flinfo->fn_oid);
    Claim result = claim(table, request);
    if (result.outcome == Outcome::started) {
        complete(table, request.principal_id, request.key, response);
        result = {Outcome::replay, response, request.expires_at};
    }
    return row_of(result);
}
