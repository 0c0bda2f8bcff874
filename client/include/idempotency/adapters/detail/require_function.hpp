// Names a function that the application has left empty, which std::bad_function_call does not.
#pragma once

#include <cstdio>
#include <functional>
#include <string>
#include <type_traits>

#include "idempotency/error.hpp"

namespace idempotency::detail {

template <typename Function>
inline constexpr bool can_be_empty = std::is_pointer_v<Function>;
template <typename Signature>
inline constexpr bool can_be_empty<std::function<Signature>> = true;

/// Adapters check a function when a request needs it, and not at the start, so that all other requests still work.
/// @throws ProgramError if the function is empty. The message also goes to standard error, because an HTTP server
/// such as cpp-httplib logs no exception.
template <typename Function>
void require_function([[maybe_unused]] const Function& function, [[maybe_unused]] const char* name) {
    if constexpr (can_be_empty<Function>) {
        if (!function) {
            const std::string message = std::string(name) + " is empty";
            std::fprintf(stderr, "idempotency: %s\n", message.c_str());
            throw ProgramError(message);
        }
    }
}

}  // namespace idempotency::detail
