// Rows that are more than the response to one request: steps, which a header must not reach, and the drafts of a form.
// sql/labels.sql has the rules. Used by request, open and close.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "begin.hpp"

namespace idempotency::labels {

/// Whether the client has sent this very key, and it is of the kind that steps have.
/// @param given the value of the header or of the field
[[nodiscard]] bool could_be_step(const Uuid& key, std::string_view given);

/// The action for the row of such a key.
/// @param action text
/// @return text
[[nodiscard]] Datum action_of_header(Datum action);

/// Whether such a key has found the row of a step.
/// @param action text, without a label; nothing for a lookup
[[nodiscard]] bool header_has_found_step(const char* schema, const Uuid& principal_id, const Uuid& key,
                                         std::optional<Datum> action);

/// Whether a step has found the row of such a key.
[[nodiscard]] bool step_has_found_header(const char* schema, const Uuid& principal_id, const Uuid& key);

struct FormClaim {
    Claim claim;
    std::optional<std::string> replaced_draft = {};  ///< the deleted row, for end_form
};

/// Claims the key of a form after the outcome reuse. If its row is a draft, this request takes its place.
[[nodiscard]] FormClaim claim_over_draft(const KeyTable& table, const Request& request);

/// The success of a form that has no steps.
struct FormSuccess {
    int status;
    bool by_script;
    bool has_effect;
    std::optional<std::string_view> replaced_draft;
};

/// Makes the completed row a draft, or brings back the one that it has replaced.
void end_form(const char* schema, const Uuid& principal_id, const Uuid& key, const FormSuccess& success);

}  // namespace idempotency::labels
