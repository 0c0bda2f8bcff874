// Searches and replaces text in linear time, because a client can choose both the text and what is searched for.
#pragma once

#include <cstddef>
#include <cstring>
#include <string>
#include <string_view>

namespace idempotency {

/// Like text.find(wanted).
[[nodiscard]] inline std::size_t find_linearly(std::string_view text, std::string_view wanted) noexcept {
    const void* const found = text.empty() ? nullptr : memmem(text.data(), text.size(), wanted.data(), wanted.size());
    return found != nullptr ? static_cast<std::size_t>(static_cast<const char*>(found) - text.data())
                            : std::string_view::npos;
}

/// @param old must not be empty
[[nodiscard]] inline std::string with_each_replaced(std::string_view text, std::string_view old,
                                                    std::string_view replacement) {
    std::string result;
    for (std::size_t found = 0; (found = find_linearly(text, old)) != std::string_view::npos;) {
        result.append(text.substr(0, found)).append(replacement);
        text.remove_prefix(found + old.size());
    }
    return result.append(text);
}

}  // namespace idempotency
