// The version of these headers, and of the library that a program runs with.
#pragma once

#include <string_view>

#include "idempotency/core/export.hpp"

// NOLINTBEGIN(*-macro-to-enum): programs test them with #if
#define IDEMPOTENCY_VERSION_MAJOR 2
#define IDEMPOTENCY_VERSION_MINOR 1
#define IDEMPOTENCY_VERSION_PATCH 0
#define IDEMPOTENCY_VERSION "2.1.0"
// NOLINTEND(*-macro-to-enum)

namespace idempotency {

/// The IDEMPOTENCY_VERSION with which the library was built. A shared library can be newer than the headers that your
/// program was compiled with.
[[nodiscard]] IDEMPOTENCY_EXPORT std::string_view library_version() noexcept;

}  // namespace idempotency
