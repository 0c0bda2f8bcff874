// The version of the library.
#include "idempotency/version.hpp"

namespace idempotency {

std::string_view library_version() noexcept { return IDEMPOTENCY_VERSION; }

}  // namespace idempotency
