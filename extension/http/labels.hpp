// Labels, which are prefixes of the column action in idempotency_keys. "(header) " says that a client chose the row's
// key, so that a step with the same key does not mistake the row for its own. "(draft) " is on the response to a
// preview, an autosave or a rejected form, which a changed request with that key may replace. sql/requests/labels.sql
// has the rules.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "http/end_request.hpp"
#include "json/json_argument.hpp"
#include "keys/begin.hpp"

namespace idempotency::labels {

/// Whether a client's key could be the key of a step, which is always a UUID of version 8. The key must also occur
/// literally in `given`, which rules out the UUIDs that the key format "text" makes by hashing the header.
/// @param given the value of the header Idempotency-Key, or of the form's hidden field
[[nodiscard]] bool could_be_step(const Uuid& key, std::string_view given);

/// Puts the label "(header) " before a request's action, to record that the row belongs to a client's key and not to a
/// step. Callers add the label only if could_be_step() is true for the request's key.
/// @param action a Datum of the type text, as is the result
[[nodiscard]] Datum action_of_header(Datum action);

/// Whether the row that is stored under a client's key belongs to a step.
/// @param action the request's action as the library passed it, before action_of_header() adds its label, or nullopt if
///   the caller does not know the action
[[nodiscard]] bool header_has_found_step(const char* schema, const Uuid& principal_id, const Uuid& key,
                                         std::optional<Datum> action);

/// Whether a step's key is already taken by an ordinary request, because a client sent the same UUID as its own key.
[[nodiscard]] bool step_has_found_header(const char* schema, const Uuid& principal_id, const Uuid& key);

struct FormClaim {
    Claim claim;
    std::optional<std::string> replaced_draft = {};  ///< the deleted draft as JSON, which end_form() may restore
};

/// Claims a key again, after a first claim has returned Outcome::reuse. If the stored row is a draft, this
/// function deletes the draft, so that the request gets the key.
[[nodiscard]] FormClaim claim_over_draft(const KeyTable& table, const Request& request);

/// Whether a response could become a draft, or bring back the draft that its request has replaced.
/// @param claim what idempotency_open has returned for the request
[[nodiscard]] bool concerns_drafts(const Members& claim, const HandlerResponse& given);

/// What end_form() needs to know about a successful response.
struct FormSuccess {
    int status;
    bool by_script;
    bool has_effect;
    std::optional<std::string_view> replaced_draft;
};

/// Finishes the row of a form after its response was stored. If the request has replaced a draft but had no effect,
/// that draft is restored. Otherwise the row becomes a draft if the request had no effect, or if a script has sent the
/// form and gets a 2xx.
void end_form(const char* schema, const Uuid& principal_id, const Uuid& key, const FormSuccess& success);

}  // namespace idempotency::labels
