// The HTTP functions for code in SQL: idempotency_find_request, idempotency_begin_request, idempotency_end_request and
// idempotency_end_with_headers. They share their rules with idempotency_open and idempotency_close.
#include <string>

#include "http/end_request.hpp"
#include "http/labels.hpp"
#include "http/principals.hpp"
#include "http/refusals.hpp"
#include "idempotency/core/key.hpp"
#include "keys/begin.hpp"
#include "settings.hpp"
#include "sqlstates.hpp"

namespace idempotency {
namespace {

/// Raises an error that ends the transaction, with the response in its detail: an aborted transaction returns no rows.
[[noreturn]] void fail_with(int sqlstate, const std::string& message, const HttpResponse& response) {
    JsonObject detail;
    detail.add("\"status\":" + std::to_string(response.status) + ",\"headers\":" + response.headers);
    detail.add("body", pg::bytes_of(*response.body));
    pg::fail(sqlstate, message, detail.text(), "Roll back, and send the response in the detail.");
}

Claim claim_request(const KeyTable& table, const Request& request, std::string_view correlation_id) {
    try {
        return claim(table, request);
    } catch (const pg::ServerError& error) {
        if (error.sqlstate() == sqlstates::request_in_progress) {
            fail_with(error.sqlstate(), "the first request with this key is still running",
                      request_in_progress(correlation_id));
        }
        if (is_about_principal(error)) {
            fail_with(error.sqlstate(), "the principal does not exist", unknown_principal(correlation_id));
        }
        throw;
    }
}

/// Claims a key that could be that of a step.
Claim claim_beside_steps(const KeyTable& table, const Request& request, std::string_view correlation_id) {
    Request labelled = request;
    labelled.action = labels::action_of_header(request.action);
    const Claim result = claim_request(table, labelled, correlation_id);
    if (result.outcome == Outcome::replay &&
        labels::header_has_found_step(table.schema(), request.principal_id, request.key, request.action)) {
        return {Outcome::reuse, {}, std::nullopt};
    }
    return result;
}

/// @param response nothing to run the operation
Datum row_of(const std::optional<HttpResponse>& response) {
    static const TupleDesc type = pg::row_type({{"status", INT4OID}, {"headers", JSONOID}, {"body", TEXTOID}});
    if (response && response->is_binary) {
        pg::fail(ERRCODE_FEATURE_NOT_SUPPORTED, "the stored response is binary",
                 "idempotency_close has stored it, and this function returns only text.",
                 "Update the library of this service.");
    }
    return response ? pg::row_datum(
                          type, {Int32GetDatum(response->status), pg::text_datum(response->headers), response->body})
                    : pg::row_datum(type, {std::nullopt, std::nullopt, std::nullopt});
}

std::optional<Uuid> key_argument(const pg::Arguments& arguments, int index) {
    return arguments.is_null(index) ? std::nullopt : parse_key(arguments.bytes(index, "key"), settings::key_format());
}

/// The arguments and the result of idempotency_end_request.
/// @param headers nothing if the response is JSON, and has only our headers
Datum end_with(FunctionCallInfo fcinfo, std::optional<Headers> headers) {
    static const TupleDesc type = pg::row_type({{"stored", BOOLOID}, {"headers", JSONOID}, {"body", TEXTOID}});
    const pg::Arguments arguments(fcinfo);
    const std::optional<Uuid> principal_id = arguments.optional_uuid(0);
    const std::optional<Uuid> key = key_argument(arguments, 1);
    HandlerResponse given;
    given.status = arguments.integer(2, "status");
    given.is_redirect = headers && is_redirect(given.status, *headers);
    given.headers = std::move(headers);
    if (const std::optional<Datum> body = arguments.detoasted(3); body && !pg::bytes_of(*body).empty()) {
        given.body = body;
    }
    given.is_secret = arguments.boolean(4);
    given.resource_id = arguments.optional_uuid(5);
    given.location = arguments.bytes_or_empty(6);
    const End end =
        principal_id && key ? end_request(fcinfo->flinfo->fn_oid, *principal_id, *key, given) : end_without_key(given);
    return pg::row_datum(
        type, {BoolGetDatum(end.commits), pg::text_datum(end.headers), end.new_body ? end.new_body : given.body});
}

}  // namespace
}  // namespace idempotency

PG_ENTRY(idempotency_begin_request, RECORDOID, UUIDOID, TEXTOID, TEXTOID, BYTEAOID, TEXTOID, TEXTOID, INTERVALOID,
         TIMESTAMPTZOID) {
    using namespace idempotency;
    const pg::Arguments arguments(fcinfo);
    const std::optional<Uuid> principal_id = arguments.optional_uuid(0);
    if (!principal_id || arguments.is_null(1)) {
        return row_of(std::nullopt);  // the header has no effect
    }
    const std::string_view location = arguments.bytes_or_empty(4);
    const std::string_view correlation_id = arguments.bytes_or_empty(5);
    const std::optional<Uuid> key = key_argument(arguments, 1);
    if (!key || is_new_placeholder(fcinfo->flinfo->fn_oid, *principal_id, *key, arguments.bytes(1, "key"))) {
        return row_of(invalid_key(arguments.bytes(1, "key"), settings::key_format(), correlation_id));
    }
    const Request request = request_arguments(arguments, *principal_id, *key, 6);
    const KeyTable table(fcinfo->flinfo->fn_oid);
    const Claim claim = labels::could_be_step(*key, arguments.bytes(1, "key"))
                            ? claim_beside_steps(table, request, correlation_id)
                            : claim_request(table, request, correlation_id);
    if (claim.outcome == Outcome::started) {
        limit_idle_time();
        return row_of(std::nullopt);
    }
    return row_of(unless_sealed(*response_to(claim, location, correlation_id), correlation_id));
}

PG_ENTRY(idempotency_find_request, RECORDOID, UUIDOID, TEXTOID, BYTEAOID, TEXTOID, TEXTOID, TIMESTAMPTZOID) {
    using namespace idempotency;
    const pg::Arguments arguments(fcinfo);
    const std::optional<Uuid> principal_id = arguments.optional_uuid(0);
    if (!principal_id || arguments.is_null(1)) {
        return row_of(std::nullopt);  // the header has no effect
    }
    const std::string_view correlation_id = arguments.bytes_or_empty(4);
    const KeyTable table(fcinfo->flinfo->fn_oid);
    std::optional<Uuid> key = key_argument(arguments, 1);
    if (!key) {  // a service can have another key_format than this session
        key = parse_key(arguments.bytes(1, "key"), KeyFormat::text);
        if (!key || !table.find(*principal_id, *key, std::nullopt, pg::Sees::as_caller)) {
            return row_of(invalid_key(arguments.bytes(1, "key"), settings::key_format(), correlation_id));
        }
    }
    const std::optional<Datum> sha256 =
        arguments.is_null(2) ? std::nullopt : std::optional(sha256_argument(arguments, 2));
    const TimestampTz at = time_argument(arguments, 5);
    const std::optional<StoredKey> row = table.find(*principal_id, *key, sha256, pg::Sees::as_caller);
    if (!row) {
        return row_of(has_principal(schema_of(fcinfo->flinfo->fn_oid), *principal_id)
                          ? std::nullopt
                          : std::optional(unknown_principal(correlation_id)));
    }
    if (row->is_attempt && row->expires_at > at) {
        return row_of(request_in_progress(correlation_id));
    }
    if (!row->completed || row->expires_at <= at || (row->is_in_steps() && row->same_request)) {
        return row_of(std::nullopt);
    }
    if (row->has_other_secret) {
        return row_of(other_secret(correlation_id));
    }
    const bool is_step = labels::could_be_step(*key, arguments.bytes(1, "key")) &&
                         labels::header_has_found_step(table.schema(), *principal_id, *key, std::nullopt);
    if (!row->same_request || is_step) {
        return row_of(key_reuse(correlation_id));
    }
    return row_of(unless_sealed(replay(row->response, arguments.bytes_or_empty(3), correlation_id), correlation_id));
}

PG_ENTRY(idempotency_end_request, RECORDOID, UUIDOID, TEXTOID, INT4OID, TEXTOID, BOOLOID, UUIDOID, TEXTOID) {
    return idempotency::end_with(fcinfo, std::nullopt);
}

PG_ENTRY(idempotency_end_with_headers, RECORDOID, UUIDOID, TEXTOID, INT4OID, TEXTOID, BOOLOID, UUIDOID, TEXTOID,
         JSONOID) {
    using namespace idempotency;
    return end_with(fcinfo, headers_argument(pg::Arguments(fcinfo).bytes(7, "headers")));
}

// Client libraries derive the keys for other services from it.
PG_ENTRY(idempotency_key_of_header, UUIDOID, TEXTOID) {
    using namespace idempotency;
    const std::optional<Uuid> key = key_argument(pg::Arguments(fcinfo), 0);
    fcinfo->isnull = !key;
    return key ? pg::make([&] { return datumCopy(pg::uuid_datum(*key), false, UUID_LEN); }) : Datum{};
}
