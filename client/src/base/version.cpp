// Returns the version that was compiled into the library, which can differ from that of the caller's headers.
#include "idempotency/version.hpp"

namespace idempotency {

std::string_view library_version() noexcept { return IDEMPOTENCY_VERSION; }

}  // namespace idempotency
