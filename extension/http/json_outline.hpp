// The outermost level of a long JSON text, which is quick to parse.
// Used by ending.
#pragma once

#include <string>
#include <string_view>

namespace idempotency {

/// An object with its inner objects and arrays made empty, such as {"id": 7, "lines": []}. An array becomes an empty one.
/// It checks nothing: what it leaves out may not be JSON.
[[nodiscard]] inline std::string outline_of(std::string_view json) {
    std::string outline;
    std::size_t kept_from = 0;
    int depth = json.starts_with('[') ? 1 : 0;
    for (std::size_t at = 0; at < json.size(); ++at) {
        const char c = json[at];
        if (c == '"') {
            for (++at; at < json.size() && json[at] != '"'; ++at) {
                at += json[at] == '\\' ? 1 : 0;
            }
        } else if ((c == '{' || c == '[') && ++depth == 2) {
            outline.append(json.substr(kept_from, at + 1 - kept_from));
            kept_from = json.size();
        } else if ((c == '}' || c == ']') && depth > 0 && --depth == 1) {
            kept_from = at;
        }
    }
    return outline.append(json.substr(kept_from));
}

}  // namespace idempotency
