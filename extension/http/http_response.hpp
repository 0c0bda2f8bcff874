// Responses over HTTP: their headers, our own errors as problem documents (RFC 9457),
// and how a whole response is stored.
// Used by ending, refusals and the HTTP functions.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "key_table.hpp"

namespace idempotency {

/// A JSON object as text.
class JsonObject {
public:
    /// @param members as JSON, without the braces
    JsonObject& add(std::string_view members) {
        text_.append(text_.empty() || members.empty() ? "" : ",").append(members);
        return *this;
    }
    JsonObject& add(std::string_view name, std::string_view text);
    [[nodiscard]] std::string text() const { return '{' + text_ + '}'; }

private:
    std::string text_;
};

/// The response to send to the client.
struct HttpResponse {
    int status = 0;
    std::string headers;        ///< a JSON object
    std::optional<Datum> body;  ///< text, never copied: it can be large
    bool is_binary = false;     ///< the body is bytea
};

/// An error of ours (RFC 9457).
struct Problem {
    int status;
    std::string_view title;  ///< the phrase of the status
    std::string_view code;
    std::string_view detail;
    std::string_view members = {};  ///< more of them, as JSON without the braces
    std::string_view headers = {};  ///< besides Content-Type
};

/// @param correlation_id of the request, or empty
[[nodiscard]] HttpResponse response_of(const Problem& problem, std::string_view correlation_id);

/// The headers that the handler of a request set, by their names.
using Headers = std::map<std::string, std::string, std::less<>>;

/// Reads an argument such as {"Content-Type": "text/html", "Link": ["<a>", "<b>"]}. Leaves out what belongs to one
/// connection, or to one browser.
/// @throws pg::ServerError 22023 if it is something else
[[nodiscard]] Headers headers_argument(std::string_view json);

/// Reads headers from an object in jsonb, by the rules of headers_argument().
[[nodiscard]] Headers headers_in(JsonbContainer* object);

/// The headers that the first response and its replays have in common: those of the handler,
/// and ours that it did not set.
[[nodiscard]] JsonObject headers_of(const Response& response, std::string_view location, const Headers& given = {});

/// The body of a response as jsonb, as it will be stored and sent.
/// @throws pg::ServerError of class 22 if it is not JSON
[[nodiscard]] std::optional<Datum> json_of(std::string_view body);

/// The body of a response as jsonb, or nothing if it is not JSON.
[[nodiscard]] std::optional<Datum> json_or_nothing(std::string_view body);

/// As much of a body as its headers need, as jsonb. That takes little time and memory, whatever the body is.
/// @return nothing if its outermost level is not JSON
[[nodiscard]] std::optional<Datum> outline_or_nothing(std::string_view body);

/// JSON as text.
[[nodiscard]] Datum text_of(Datum body);

/// Whether a retry gets the same response from its JSON alone.
/// @param ours the headers that are made from the response
[[nodiscard]] bool is_plain(const Response& response, std::string_view body, const Headers& given,
                            std::string_view ours);

/// A response that is not plain, in the form that the table has for it: a negative status, and {"headers": {...},
/// "body": "..."}. A binary body is in the member "base64".
[[nodiscard]] Response whole_response(const Response& response, const std::string& headers,
                                      const std::optional<Datum>& body, bool is_binary);

/// Stored in place of a response that carries a secret.
[[nodiscard]] Response spent_secret(const Response& response);

[[nodiscard]] HttpResponse replay(const Response& stored, std::string_view location, std::string_view correlation_id);

/// A stored response as its first request sent it. Of a one-time secret, it has only our headers.
[[nodiscard]] HttpResponse first_response(const Response& stored, std::string_view location);

/// A string in the outermost object of a body, or an empty one.
[[nodiscard]] std::string_view string_member(const std::optional<Datum>& body, std::string_view name);

}  // namespace idempotency
