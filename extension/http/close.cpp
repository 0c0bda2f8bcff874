// idempotency_close: takes the response of a handler or the result of a step, and tells the library what to do next.
#include <algorithm>
#include <string>
#include <vector>

#include "core/final_status.hpp"
#include "core/conflicts.hpp"
#include "http/app_principal.hpp"
#include "http/cookies.hpp"
#include "http/effect.hpp"
#include "http/end_request.hpp"
#include "http/labels.hpp"
#include "http/own_commits.hpp"
#include "http/protocol.hpp"
#include "http/redirects.hpp"
#include "http/refusals.hpp"
#include "http/write_after_rollback.hpp"
#include "keys/complete.hpp"
#include "keys/sealed.hpp"
#include "pg/encoding.hpp"
#include "pg/local_settings.hpp"
#include "pg/subtransaction.hpp"
#include "sqlstates.hpp"

namespace idempotency::protocol {
namespace {

using enum Members::Kind;

constexpr Members::Known response_members[] = {
    {"status", number},      {"headers", object},     {"sqlstates", strings},  {"undone", boolean},
    {"secret", boolean},     {"resource_id", string}, {"has_effect", boolean}, {"temporary", boolean},
    {"incomplete", boolean}, {"cookies", strings},    {"marked", boolean},     {"single_commit", boolean},
    {"final", boolean},      {"steps", strings},      {"resumed", boolean},    {"size", number}};

/// Whether the SQLSTATE is an error that may be gone when the client retries, as in idempotency_has_temporary_error. If
/// a handler responds with an error after such a failure, its response is not stored.
bool is_temporary(std::string_view sqlstate) {
    return is_conflict(sqlstate) || sqlstate.starts_with("08") || sqlstate.starts_with("53") ||
           sqlstate.starts_with("57") || sqlstate == "25006" || sqlstate == sqlstate::request_in_progress;
}

int status_of(const Members& response) {
    const std::optional<Datum> number = response.number("status");
    if (!number) {
        response.fail_missing("status");
    }
    const std::string_view digits =
        pg::call([&] { return DatumGetCString(DirectFunctionCall1(numeric_out, *number)); });
    if (digits.size() != 3 || digits.find_first_not_of("0123456789") != std::string_view::npos) {
        response.refuse("status", "an integer of three digits");
    }
    return std::stoi(std::string(digits));
}

void add_body(HandlerResponse& given, const Members& response, const pg::Arguments& arguments) {
    if (const std::optional<Datum> size = response.number("size")) {
        given.unsealed_size = pg::call([&] { return DatumGetInt32(DirectFunctionCall1(numeric_int4, *size)); });
    }
    const std::optional<Datum> bytes = arguments.detoasted(2);
    if (!bytes || pg::bytes_of(*bytes).empty()) {
        return;
    }
    // The conversion would tell a sealed body from text too, but only by raising an error.
    const std::optional<Datum> text = sealed::has_marker(pg::bytes_of(*bytes)) ? std::nullopt : pg::from_utf8(*bytes);
    given.body = text ? text : bytes;
    given.is_binary = !text;
}

HandlerResponse handler_response(const Members& claim, const Members& response, const pg::Arguments& arguments) {
    HandlerResponse given;
    given.claim = claim.datum();
    given.status = status_of(response);
    given.is_declared_final = response.boolean("final");
    if (given.is_declared_final && !can_be_declared_final(given.status)) {
        response.refuse("final", "left out unless the status is a 4xx other than 401, 428 and 429");
    }
    JsonbContainer* const headers = response.object("headers");
    given.headers = headers != nullptr ? headers_in(headers) : Headers();
    given.is_redirect = is_redirect(given.status, *given.headers);
    given.is_secret = response.boolean("secret");
    given.has_effect = response.boolean("has_effect") || claim.boolean("has_steps");
    given.resource_id = response.uuid("resource_id");
    if (!given.headers->contains("Location") || !given.is_secret) {
        given.location = claim.string("location").value_or("");
    }
    if (given.is_secret) {
        // A header can contain the secret, so the library passes at most an empty Location, to show a redirect.
        // We drop that placeholder. The library itself sends the real headers to the client.
        given.headers->clear();
    } else {
        add_body(given, response, arguments);
    }
    return given;
}

HandlerResponse step_result(const Members& response, const pg::Arguments& arguments) {
    HandlerResponse result;
    result.status = 200;
    result.headers.emplace();
    result.resource_id = response.uuid("resource_id");
    add_body(result, response, arguments);
    return result;
}

/// Makes the current savepoint read-only, because a write after idempotency_close would commit although the stored
/// response does not reflect it. Read-only mode ends with the savepoint, so deferred triggers can still write at
/// COMMIT. Without a savepoint this function does nothing, because read-only mode would last into COMMIT and make those
/// triggers fail.
void forbid_writes() {
    if (IsSubTransaction()) {
        pg::set_local("transaction_read_only", "on");
    }
}

/// Stores a row with the request's fingerprint and STATUS_IN_STEPS, but no response. From then on the key is "bound":
/// only a request with the same fingerprint can claim it.
/// @return a claim with Outcome::started if the key is now bound to this request, by this call or an earlier one
Claim bind_to_steps(const KeyTable& table, const Request& request, bool may_replace_draft) {
    const std::optional<StoredKey> row = table.find(request.principal_id, request.key, request.request_sha256);
    if (row && row->is_in_steps() && row->same_request && row->expires_at > request.called_at) {
        return {Outcome::started, {}, row->expires_at};
    }
    Claim result = claim(table, request);
    if (result.outcome == Outcome::reuse && may_replace_draft) {
        result = labels::claim_over_draft(table, request).claim;
    }
    if (result.outcome == Outcome::started) {
        complete(table, request.principal_id, request.key, {STATUS_IN_STEPS, {}, {}});
    }
    return result;
}

/// Calls bind_to_steps() with the key that idempotency_open has given the request, which differs after a redirect.
Claim bind_after_redirects(const KeyTable& table, Request request, bool may_replace_draft) {
    Claim result = bind_to_steps(table, request, may_replace_draft);
    const std::optional<Uuid> next_key =
        result.outcome == Outcome::started ? std::nullopt : redirects::follow(table.schema(), request);
    if (next_key) {
        request.key = *next_key;
        result = bind_to_steps(table, request, may_replace_draft);
        redirects::keep(table.schema(), request);
    }
    return result;
}

/// One call of idempotency_close.
class Closing {
public:
    Closing(Oid function, const Members& claim, const Members& response)
        : function_(function),
          claim_(claim),
          response_(response),
          principal_id_(claim.required_uuid("principal_id")),
          key_(claim.uuid("step_key").value_or(claim.required_uuid("key"))),
          started_(started_row(principal_id_, key_)),
          is_undone_(response.boolean("undone")) {}

    [[nodiscard]] Next after_handler(HandlerResponse given) const {
        const std::vector<std::string_view> sqlstates = response_.strings("sqlstates");
        if (given.succeeds()) {
            require_effect();
            given.reports_failure = claim_.boolean("existing_handler") &&
                                    std::ranges::any_of(sqlstates, is_temporary) && !given.has_effect && !has_written();
            return store(given);
        }
        if (const std::optional<Next> next = unless_ready_to_store(given, sqlstates)) {
            return *next;
        }
        return has_missed_step() ? Next{"send"} : store(given);
    }

    /// @param result has a 4xx if the step refuses its request
    [[nodiscard]] Next after_step(const HandlerResponse& result) const {
        if (result.succeeds()) {
            require_effect();
        } else if (const std::optional<Next> next = unless_ready_to_store(result, response_.strings("sqlstates"))) {
            return *next;
        }
        const std::optional<HttpResponse> refusal = bind_request();
        return refusal ? with_response("send", *refusal) : store(result);
    }

private:
    /// @return nothing if this error is final, and its effect has been rolled back
    [[nodiscard]] std::optional<Next> unless_ready_to_store(const HandlerResponse& given,
                                                            const std::vector<std::string_view>& sqlstates) const {
        if (std::ranges::any_of(sqlstates, is_conflict)) {
            return Next{"again"};
        }
        if (given.status / 100 == 3) {
            require_no_effect(given.status);
        }
        if (!given.may_be_final() || response_.boolean("temporary")) {
            return Next{"send"};
        }
        if (claim_.boolean("is_form") && !given.is_declared_final) {
            return Next{"send"};  // do not store the error, because the corrected form comes with the same key
        }
        if (std::ranges::any_of(sqlstates, is_temporary)) {
            return Next{"send"};  // a later retry can succeed
        }
        if (!is_undone_) {
            return Next{"undo"};
        }
        require_undone();
        return std::nullopt;
    }

    [[nodiscard]] Next store(const HandlerResponse& given) const {
        // form_success() asks whether the handler has written, so it has to run before end_request() writes the row.
        const std::optional<labels::FormSuccess> form = form_success(given);
        const End end = end_request(function_, principal_id_, key_, given);
        if (!end.commits) {
            return {"send"};
        }
        cookies::store(schema_of(function_), principal_id_, key_, end.headers, response_);
        if (form) {
            labels::end_form(schema_of(function_), principal_id_, key_, *form);
        }
        forbid_writes();
        return with_response("commit", {given.status, end.headers, end.new_body});
    }

    /// Whether the request has a finished step that this attempt has not reached. The request then stays unfinished,
    /// because a refusal would hide that step, which may have charged a card.
    [[nodiscard]] bool has_missed_step() const {
        if (!claim_.boolean("has_steps")) {
            return false;
        }
        if (!response_.contains("steps")) {
            return !response_.boolean("has_effect");
        }
        static pg::Statement statement("SELECT WHERE %s.idempotency_has_missed_step($1, $2, $3)");
        const char* const schema = schema_of(function_);
        const pg::Spi spi;
        return statement.execute(schema,
                                 {keys_parameter(schema), {JSONBOID, claim_.datum()}, {JSONBOID, response_.datum()}},
                                 pg::Sees::now) > 0;
    }

    /// Collects what labels::end_form() needs.
    /// @return nothing if the response can neither become a draft nor restore one
    [[nodiscard]] std::optional<labels::FormSuccess> form_success(const HandlerResponse& given) const {
        if (!labels::concerns_drafts(claim_, given) || claim_.boolean("has_steps")) {
            return std::nullopt;
        }
        const std::optional<std::string_view> replaced_draft = claim_.string("replaced_draft");
        if (given.is_redirect && !replaced_draft) {
            return std::nullopt;
        }
        const bool has_effect = given.has_effect || has_written();
        return labels::FormSuccess{given.status, claim_.boolean("by_script"), has_effect, replaced_draft};
    }

    /// Stores a row under the key of the HTTP request, so that a request with another fingerprint cannot use that key.
    /// We do so at the end of a step and not at its start, because steps can run in parallel or nested, and would wait
    /// for each other's lock on that row.
    /// @return the response to send for the whole request, if this step must not commit
    [[nodiscard]] std::optional<HttpResponse> bind_request() const {
        const Request request = request_of(claim_, principal_id_, claim_.required_uuid("key"));
        const std::string_view correlation_id = claim_.string("correlation_id").value_or("");
        const bool may_replace_draft = claim_.boolean("is_form") || claim_.boolean("existing_handler");
        try {
            const Claim bound = pg::in_subtransaction(
                [&] { return bind_after_redirects(KeyTable(function_), request, may_replace_draft); });
            const std::optional<HttpResponse> response =
                response_to(bound, claim_.string("location").value_or(""), correlation_id);
            return response && !claim_.boolean("sealed") ? unless_sealed(*response, correlation_id) : response;
        } catch (const pg::ServerError& error) {
            if (error.sqlstate() == ERRCODE_FOREIGN_KEY_VIOLATION) {
                // The step may have deleted its own principal. For a step, this call always throws, with a clearer
                // error.
                require_no_retry(schema_of(function_), principal_id_, claim_.datum());
            }
            if (error.sqlstate() != sqlstates::request_in_progress) {
                throw;
            }
            return request_in_progress(correlation_id);
        }
    }

    void require_effect() const {
        if (is_undone_) {
            pg::fail(sqlstates::effect_mismatch, "the handler reports a success, but its effect was rolled back",
                     "A statement of the handler has failed outside of a savepoint of its own.",
                     "Respond with an error, or run that statement in a savepoint.");
        }
    }

    /// Raises an error if the handler has had an effect and then responds with a 3xx that is not a success, such as a
    /// 307. The effect would be rolled back, although the client may follow the redirect and see a success.
    void require_no_effect(int status) const {
        // A hook would be lost when this response rolls the transaction back, but a step has already committed. The
        // library sets has_effect for either, so we take it to mean a hook only in a request without steps.
        const bool has_hook = response_.boolean("has_effect") && !claim_.boolean("has_steps");
        const bool is_not_modified = status == 304 && !is_undone_ && effect::has_changed_nothing(started_);
        if (has_hook || (!is_not_modified && has_written())) {
            pg::fail(sqlstates::status_not_final, "status " + std::to_string(status) + " after a write is not final",
                     "The write or hook would be dropped, although the client may follow the redirect to a success.",
                     "Redirect with 303 and a Location.");
        }
    }

    [[nodiscard]] bool has_written() const {
        const char* const schema = schema_of(function_);
        return is_undone_ ? effect::was_attempted(started_, schema) : effect::may_remain(started_, schema);
    }

    void require_undone() const {
        if (effect::is_in_savepoint(started_)) {
            pg::fail(sqlstates::effect_mismatch, "the effect of the handler was not rolled back",
                     "The response is an error and has the member \"undone\", but its savepoint has written.",
                     "Run ROLLBACK TO SAVEPOINT before you close with \"undone\".");
        }
    }

    Oid function_;
    const Members& claim_;
    const Members& response_;
    Uuid principal_id_;
    Uuid key_;  ///< the key of the step if this call closes a step, otherwise that of the HTTP request
    StartedRow started_;
    bool is_undone_;
};

Next close(FunctionCallInfo fcinfo) {
    const pg::Arguments arguments(fcinfo);
    const Members claim = claim_argument(arguments, 0, "claim");
    const Members response("response", arguments.is_null(1) ? std::nullopt : std::optional(arguments.datum(1)),
                           response_members);
    if (claim.string("attempt")) {
        return own_commits::close_attempt(fcinfo->flinfo->fn_oid, claim, response,
                                          handler_response(claim, response, arguments));
    }
    for (const std::string_view name : {"incomplete", "marked", "single_commit"}) {
        if (response.boolean(name)) {
            response.refuse(name, "left out in one transaction");
        }
    }
    const bool is_step = claim.string("step_key").has_value();
    const HandlerResponse given = is_step && !response.boolean("final") ? step_result(response, arguments)
                                                                        : handler_response(claim, response, arguments);
    const Closing closing(fcinfo->flinfo->fn_oid, claim, response);
    const std::optional<std::string> earlier_principal = app_principal::switch_to(claim.required_uuid("principal_id"));
    Next next = is_step ? closing.after_step(given) : closing.after_handler(given);
    app_principal::restore(earlier_principal);  // the application's deferred triggers have yet to run
    return next;
}

}  // namespace
}  // namespace idempotency::protocol

PG_ENTRY(idempotency_close, RECORDOID, JSONOID, JSONBOID, BYTEAOID) {
    idempotency::write_after_rollback::expect_handler(false);
    return idempotency::protocol::row_of(idempotency::protocol::close(fcinfo));
}
