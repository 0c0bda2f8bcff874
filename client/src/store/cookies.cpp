// Compares the names in Set-Cookie with Operation::replay_cookies.
#include "cookies.hpp"

#include <algorithm>
#include <iterator>

#include "http/header_text.hpp"

namespace idempotency::store {
namespace {

/// Returns the cookie's name from a Set-Cookie value. The name is empty for a cookie that is only a value.
std::string_view name_of_cookie(std::string_view line) {
    const std::size_t end = line.find_first_of("=;");
    std::string_view name = end != std::string_view::npos && line[end] == '=' ? line.substr(0, end) : "";
    name = name.substr(0, name.find_last_not_of(" \t") + 1);
    name.remove_prefix(std::min(name.find_first_not_of(" \t"), name.size()));
    return name;
}

}  // namespace

bool is_replayed(const Operation& operation, std::string_view cookie) {
    return std::ranges::find(operation.replay_cookies, name_of_cookie(cookie)) != operation.replay_cookies.end();
}

std::vector<std::string> replayed_cookies(const Operation& operation, const http::Response& response) {
    std::vector<std::string_view> lines = response.headers.all("Set-Cookie");
    std::erase_if(lines, [&](std::string_view line) { return !is_replayed(operation, line); });
    std::vector<std::string> texts;
    std::ranges::transform(lines, std::back_inserter(texts), text_of_header);
    return texts;
}

std::optional<std::string> dropped_cookie(const Operation& operation, const http::Response& response) {
    for (const std::string_view line : response.headers.all("Set-Cookie")) {
        if (!is_replayed(operation, line)) {
            return std::string(name_of_cookie(line));
        }
    }
    return std::nullopt;
}

}  // namespace idempotency::store
