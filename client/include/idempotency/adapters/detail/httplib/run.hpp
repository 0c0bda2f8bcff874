// Lets the handler of a keyed request work on the response of cpp-httplib, as it does without a key.
#pragma once

#include <httplib.h>

#include <algorithm>
#include <optional>
#include <string>
#include <utility>

#include "response.hpp"
#include "routes.hpp"
#include "idempotency/http.hpp"

namespace idempotency::detail {

inline int status_of(const httplib::Response& response) { return response.status == -1 ? 200 : response.status; }

/// Copies the public members of a response. That leaves out its stream, which must be released only once, and which is
/// why a response has no copy constructor from httplib 0.73 on.
template <typename Response>
Response copy_without_stream(const Response& original) {
    Response copy;
    copy.version = original.version;
    copy.status = original.status;
    copy.reason = original.reason;
    copy.headers = original.headers;
    copy.body = original.body;
    copy.location = original.location;
    if constexpr (requires { original.trailers; }) {
        copy.trailers = original.trailers;
    }
    // cppcheck-suppress duplicateCondition ; it does not look into a requires expression
    if constexpr (requires { original.user_data; }) {
        copy.user_data = original.user_data;
    }
    return copy;
}

/// The run of a keyed handler, which gets the response as the server and its hooks have prepared it, with
/// their headers and their user_data. Only the handler's part of the response is stored, because the hooks run again
/// for a retry.
class HttplibRun {
public:
    explicit HttplibRun(httplib::Response& response) : response_(response) {}

    /// Call it before the handler runs.
    void begin() { prepared_ = copy_without_stream(response_); }

    /// Undoes the changes of the handler.
    void discard() {
        // Its destructor releases a stream. Before httplib 0.73, an assignment does not.
        const httplib::Response discarded = std::move(response_);
        response_ = copy_without_stream(prepared_.value());
        taken_status_.reset();
    }

    /// Takes the body and the handler's headers out of the response. Everything else stays there, such as a stream.
    [[nodiscard]] http::Response take() {
        http::Response taken{status_of(response_), {}, std::move(response_.body)};
        httplib::Headers kept;
        for (const auto& [name, value] : response_.headers) {
            if (is_prepared(name, value)) {
                append_header(kept, name, value);
            } else {
                taken.headers.add(name, value);
            }
        }
        response_.headers = std::move(kept);
        taken_status_ = taken.status;
        return taken;
    }

    /// @param result the response of the handler, a replay, or a problem
    void send(http::Response result) {
        if (prepared_ && !is_of_handler(result)) {
            discard();
        }
        send_to_httplib(std::move(result), response_);
    }

private:
    /// Whether this header was there before the handler ran. Each cookie counts by itself. The lines of any other
    /// header count together, because a replay replaces them together.
    [[nodiscard]] bool is_prepared(const std::string& name, const std::string& value) const {
        if (is_header(name, "Content-Type")) {
            // Content-Type belongs to the body, so it is always stored.
            return false;
        }
        const auto [first, last] = prepared_.value().headers.equal_range(name);
        if (is_header(name, "Set-Cookie")) {
            return std::any_of(first, last, [&value](const auto& line) { return line.second == value; });
        }
        const auto [first_now, last_now] = std::as_const(response_.headers).equal_range(name);
        return std::equal(first, last, first_now, last_now);
    }

    [[nodiscard]] bool is_of_handler(const http::Response& result) const {
        const bool replaces_stream = httplib_routes::is_streamed(response_) && !result.body.empty();
        return result.status == taken_status_ && !replaces_stream;
    }

    httplib::Response& response_;
    std::optional<httplib::Response> prepared_;  ///< empty until the handler runs
    std::optional<int> taken_status_;            ///< empty until the handler has returned
};

}  // namespace idempotency::detail
