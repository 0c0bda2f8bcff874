// Matches the path of a request with the template of a Route, one segment at a time.
#include <cstddef>
#include <string>
#include <string_view>
#include <utility>

#include "core/form_parser.hpp"
#include "idempotency/http.hpp"
#include "idempotency/operation.hpp"

namespace idempotency {
namespace {

/// Returns the text before the first `end`, or all of it, and leaves the rest.
std::string_view take_before(std::string_view& text, char end) {
    const std::string_view taken = text.substr(0, text.find(end));
    text.remove_prefix(taken.size());
    return taken;
}

/// Removes `start` from the front of the text, if it is there.
bool skip(std::string_view& text, std::string_view start) {
    const bool is_there = text.starts_with(start);
    text.remove_prefix(is_there ? start.size() : 0);
    return is_there;
}

/// A segment of a template can mix parameters with fixed text, as in {id}:cancel or {name}.{format}.
bool match_segment(std::string_view pattern, std::string_view segment, http::PathParameters& parameters) {
    if (!skip(segment, take_before(pattern, '{'))) {
        return false;
    }
    while (skip(pattern, "{")) {
        const std::string_view name = take_before(pattern, '}');
        skip(pattern, "}");
        const std::string_view after = take_before(pattern, '{');
        if (segment.size() <= after.size()) {  // a value is never empty
            return false;
        }
        const std::size_t end = pattern.empty() ? segment.size() - after.size() : segment.find(after, 1);
        const std::string_view value = segment.substr(0, end);
        segment.remove_prefix(value.size());
        if (!skip(segment, after)) {
            return false;
        }
        parameters.emplace(name, value);
    }
    return segment.empty();
}

}  // namespace

bool Route::match(http::Request& request) const {
    if (request.method != method && (request.method != "HEAD" || method != "GET")) {
        return false;
    }
    http::PathParameters parameters;
    std::string_view pattern = path;
    std::string_view rest = request.path();
    while (skip(pattern, "/")) {
        if (!skip(rest, "/") ||
            !match_segment(take_before(pattern, '/'), percent_decoded(take_before(rest, '/')), parameters)) {
            return false;
        }
    }
    if (!pattern.empty() || !rest.empty()) {
        return false;
    }
    request.path_parameters = std::move(parameters);
    return true;
}

}  // namespace idempotency
