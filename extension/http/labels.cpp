// Calls the functions of sql/requests/labels.sql. A label is a prefix of the column action, such as "(draft) ".
#include "http/labels.hpp"

#include <cstring>

namespace idempotency::labels {
namespace {

/// How often claim_over_draft() tries. It has to try again only if a concurrent request of the same form has left a new
/// draft, so the limit is higher than any likely number of such requests.
constexpr int tries_max = 100;

bool is_of_other_kind(const char* schema, const Uuid& principal_id, const Uuid& key, std::optional<Datum> action,
                      bool is_step) {
    static pg::Statement statement("SELECT WHERE %s.idempotency_is_of_other_kind($1, $2, $3, $4, $5)");
    const pg::Spi spi;
    return statement.execute(
               schema, {keys_parameter(schema), principal_id, key, {TEXTOID, action}, {BOOLOID, BoolGetDatum(is_step)}},
               pg::Sees::now) > 0;
}

struct Taken {
    bool was_draft = false;
    std::optional<std::string> draft = {};  ///< the deleted row, if it is worth restoring
};

Taken take_draft(const char* schema, const Request& request) {
    static pg::Statement statement("SELECT draft FROM %s.idempotency_take_draft($1, $2, $3, $4) WHERE was_draft");
    const pg::Spi spi;
    if (statement.execute(
            schema, {keys_parameter(schema), request.principal_id, request.key, {BYTEAOID, request.request_sha256}},
            pg::Sees::now) == 0) {
        return {};
    }
    const std::optional<Datum> draft = pg::column(1);
    if (!draft) {
        return {true};
    }
    return {true, pg::call([&] { return TextDatumGetCString(*draft); })};
}

}  // namespace

bool could_be_step(const Uuid& key, std::string_view given) {
    // The key of a step is a UUID of version 8, which a client could compute and send as its own key. The key format
    // "text" also yields version 8, by hashing the header, but a client cannot make that hash equal a step's key. So we
    // return true only if the header contains the UUID literally.
    return key.version() == 8 && strcasestr(std::string(given).c_str(), key.to_string().c_str()) != nullptr;
}

Datum action_of_header(Datum action) { return pg::text_datum("(header) " + std::string(pg::bytes_of(action))); }

bool header_has_found_step(const char* schema, const Uuid& principal_id, const Uuid& key, std::optional<Datum> action) {
    return is_of_other_kind(schema, principal_id, key, action, false);
}

bool step_has_found_header(const char* schema, const Uuid& principal_id, const Uuid& key) {
    return is_of_other_kind(schema, principal_id, key, std::nullopt, true);
}

FormClaim claim_over_draft(const KeyTable& table, const Request& request) {
    for (int tries = 1;; ++tries) {
        Taken taken = take_draft(table.schema(), request);
        // The caller's claim has found a row with another fingerprint. Repeat the claim even if we found no draft: the
        // first click of a double click may just have replaced the draft, and then this request gets a replay.
        const Claim result = claim(table, request);
        if (result.outcome != Outcome::reuse || !taken.was_draft || tries == tries_max) {
            return {result, std::move(taken.draft)};
        }
    }
}

bool concerns_drafts(const Members& claim, const HandlerResponse& given) {
    if (!given.succeeds() || claim.string("step_key")) {
        return false;
    }
    return claim.boolean("is_form") || claim.string("replaced_draft");
}

void end_form(const char* schema, const Uuid& principal_id, const Uuid& key, const FormSuccess& success) {
    if (success.has_effect && !success.by_script) {
        return;  // the function would do nothing, which is not worth a statement
    }
    static pg::Statement statement("SELECT %s.idempotency_end_form($1, $2, $3, $4, $5, $6, $7)");
    const pg::Spi spi;
    const std::optional<Datum> draft =
        success.replaced_draft ? std::optional(pg::text_datum(*success.replaced_draft)) : std::nullopt;
    statement.execute(schema,
                      {keys_parameter(schema),
                       principal_id,
                       key,
                       {INT4OID, Int32GetDatum(success.status)},
                       {BOOLOID, BoolGetDatum(success.by_script)},
                       {BOOLOID, BoolGetDatum(success.has_effect)},
                       {TEXTOID, draft}},
                      pg::Sees::now);
}

}  // namespace idempotency::labels
