// The setting app.principal. Policies on our table read the key's principal from it, but the application may keep its
// own user there, whom its handler has to see with and without a key.
#pragma once

#include <optional>
#include <string>

#include "idempotency/core/uuid.hpp"

namespace idempotency::app_principal {

/// Sets the principal until the transaction ends, or until restore() is called.
/// @return the value that it has replaced, if there was another one
std::optional<std::string> switch_to(const Uuid& principal_id);

/// @param earlier what switch_to() has returned
void restore(const std::optional<std::string>& earlier);

/// Restores a value that the application has set, and otherwise leaves the principal for the handler's own policies.
/// Neither the connection's default nor the principal of an earlier request in this transaction counts as such a value.
/// @param earlier what switch_to() has returned
void hand_over(const Uuid& principal_id, const std::optional<std::string>& earlier);

}  // namespace idempotency::app_principal
