// HTTP responses: their headers, our own errors as problem documents (RFC 9457), and how a response is stored.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "keys/key_table.hpp"

namespace idempotency {

/// Builds the text of a JSON object.
class JsonObject {
public:
    /// Appends members that are already JSON text, without the braces, such as "a":1,"b":2.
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
    std::optional<Datum> body;  ///< text; a Datum, so that a large body is never copied
    bool is_binary = false;     ///< whether the body is bytea instead of text
};

/// An error of ours (RFC 9457).
struct Problem {
    int status;
    std::string_view title;  ///< the reason phrase of the status, such as "Conflict"
    std::string_view code;
    std::string_view detail;
    std::string_view members = {};  ///< further members of the problem document, as JSON without the braces
    std::string_view headers = {};  ///< headers besides Content-Type, as JSON members without the braces
};

/// Renders a problem as application/problem+json. The member "type" comes from the setting idempotency.error_url.
/// @param correlation_id becomes the member "correlation_id", unless it is empty
[[nodiscard]] HttpResponse response_of(const Problem& problem, std::string_view correlation_id);

/// The headers that the handler of a request set, by their names.
using Headers = std::map<std::string, std::string, std::less<>>;

/// Reads an argument such as {"Content-Type": "text/html", "Link": ["<a>", "<b>"]}. Leaves out the headers that are
/// never stored, such as Connection, Date and Set-Cookie.
/// @throws pg::ServerError 22023 if the argument has another shape
[[nodiscard]] Headers headers_argument(std::string_view json);

/// Reads headers from an object in jsonb, by the rules of headers_argument().
[[nodiscard]] Headers headers_in(JsonbContainer* object);

/// The headers that the first response and its replays have in common: the handler's headers, and our Content-Type,
/// ETag, Location and Cache-Control where they apply and the handler has not set them.
[[nodiscard]] JsonObject headers_of(const Response& response, std::string_view location, const Headers& given = {});

/// The body of a response as jsonb, as it will be stored and sent.
/// @throws pg::ServerError of class 22 if it is not JSON
[[nodiscard]] std::optional<Datum> json_of(std::string_view body);

/// The body of a response as jsonb, or nothing if it is not JSON.
[[nodiscard]] std::optional<Datum> json_or_nothing(std::string_view body);

/// The outermost level of a long JSON body, as jsonb. That is enough to read the members "id" and "version", from which
/// we make Location and ETag, and it takes little time and memory, whatever the body is.
/// @return nothing if the outermost level is not valid JSON
[[nodiscard]] std::optional<Datum> outline_or_nothing(std::string_view body);

/// The members "id", "version" and "code" of a JSON text that jsonb refuses because of an escape or a huge number.
/// @return nothing if the text is not a JSON object
[[nodiscard]] std::optional<Datum> members_or_nothing(std::string_view json);

/// Whether a response can be stored as plain JSON, without its headers. The body must be JSON or empty. Each header
/// that the handler has set must be one that a replay derives anyway from the status, resource id and body.
/// @param given the headers that the handler has set
/// @param ours the headers that a replay would derive with headers_of(), as a JSON object
[[nodiscard]] bool is_plain(const Response& response, std::string_view body, const Headers& given,
                            std::string_view ours);

/// Converts a response for which is_plain() is false to the form in which it is stored: the status is negated, and the
/// body is {"headers": {...}, "body": "..."}. A binary body is in the member "base64" instead. The header
/// Authorization is left out.
[[nodiscard]] Response whole_response(const Response& response, const std::string& headers,
                                      const std::optional<Datum>& body, bool is_binary);

/// The placeholder that is stored in place of a response with a one-time secret.
[[nodiscard]] Response spent_secret(const Response& response);

[[nodiscard]] HttpResponse replay(const Response& stored, std::string_view location, std::string_view correlation_id);

/// Rebuilds a stored response as its first request would have sent it, without Idempotent-Replay. If the response had a
/// one-time secret, the result has no body, and only the headers that we add.
[[nodiscard]] HttpResponse first_response(const Response& stored, std::string_view location);

/// The string in the member `name` of a body's outermost object. Empty if the member is missing or is not a string.
[[nodiscard]] std::string_view string_member(const std::optional<Datum>& body, std::string_view name);

}  // namespace idempotency
