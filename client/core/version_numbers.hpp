// Compares the versions of pg_idempotency.
#pragma once

#include <charconv>
#include <string_view>
#include <utility>

namespace idempotency {

/// The major and the minor number of a version, because as a text "2.10" would come before "2.8".
[[nodiscard]] inline std::pair<int, int> numbers_of(std::string_view version) noexcept {
    std::pair<int, int> numbers;
    const char* const end = version.data() + version.size();
    if (const char* const dot = std::from_chars(version.data(), end, numbers.first).ptr; dot != end) {
        std::from_chars(dot + 1, end, numbers.second);
    }
    return numbers;
}

}  // namespace idempotency
