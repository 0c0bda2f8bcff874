// The version of these headers, and of the library that a program runs with.
#pragma once

#include <string_view>

#include "idempotency/core/export.hpp"

// NOLINTBEGIN(*-macro-to-enum): programs test them with #if
/// The first number of IDEMPOTENCY_VERSION, for use in #if.
#define IDEMPOTENCY_VERSION_MAJOR 2
/// The second number. Each minor release has its own SONAME.
#define IDEMPOTENCY_VERSION_MINOR 1
/// The third number. Releases that differ only here share their SONAME.
#define IDEMPOTENCY_VERSION_PATCH 0
/// The version of these headers. library_version() returns that of the library.
#define IDEMPOTENCY_VERSION "2.1.0"
// NOLINTEND(*-macro-to-enum)

namespace idempotency {

/// The IDEMPOTENCY_VERSION with which the library was built. A shared library can be newer than the headers that your
/// program was compiled with.
[[nodiscard]] IDEMPOTENCY_EXPORT std::string_view library_version() noexcept;

}  // namespace idempotency
