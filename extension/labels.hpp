// Labels, which are prefixes of the column action in idempotency_keys. "(header) " says that a client chose the key, so
// that a client that sends the key of a step is not taken for that step. "(draft) " is on the response to a form's
// preview or autosave, which a later request of that form may replace.
// sql/labels.sql has the rules. Used by request.cpp, open.cpp and close.cpp.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "begin.hpp"

namespace idempotency::labels {

/// Whether a client's key could be the key of a step: it is a UUID of version 8, as the keys of steps are, and the
/// client has sent that UUID itself rather than a text that was hashed.
/// @param given the value of the header Idempotency-Key, or of the form's hidden field
[[nodiscard]] bool could_be_step(const Uuid& key, std::string_view given);

/// Puts the label "(header) " before the action, for a key for which could_be_step() is true.
/// @param action a Datum of the type text, as is the result
[[nodiscard]] Datum action_of_header(Datum action);

/// Whether the row that is stored under a client's key belongs to a step.
/// @param action the request's action, without a prefix such as "(header) ", or nullopt if the caller does not know it
[[nodiscard]] bool header_has_found_step(const char* schema, const Uuid& principal_id, const Uuid& key,
                                         std::optional<Datum> action);

/// Whether a step's key is already taken by an ordinary request, because a client sent the same UUID as its own key.
[[nodiscard]] bool step_has_found_header(const char* schema, const Uuid& principal_id, const Uuid& key);

struct FormClaim {
    Claim claim;
    std::optional<std::string> replaced_draft = {};  ///< the deleted draft as JSON, which end_form() may restore
};

/// Claims the key of a form again, after a first claim has returned Outcome::reuse. If the stored row is a draft, this
/// function deletes the draft, so that the request gets the key.
[[nodiscard]] FormClaim claim_over_draft(const KeyTable& table, const Request& request);

/// What end_form() needs to know about a successful response to a form that has no steps.
struct FormSuccess {
    int status;
    bool by_script;
    bool has_effect;
    std::optional<std::string_view> replaced_draft;
};

/// Finishes the row of a form after its response was stored. If the request has replaced a draft but had no effect,
/// that draft is restored. Otherwise a 2xx becomes a draft if a script sent the form, or if the request had no effect.
void end_form(const char* schema, const Uuid& principal_id, const Uuid& key, const FormSuccess& success);

}  // namespace idempotency::labels
