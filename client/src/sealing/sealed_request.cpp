// Does for a sealed response what PostgreSQL does for a plain one: it chooses the headers to store, adds ours, and
// reads the resource's id.
#include "sealed_request.hpp"

#include <algorithm>
#include <utility>

#include "core/text.hpp"
#include "http/header_text.hpp"
#include "base/json_scanner.hpp"
#include "store/cookies.hpp"

namespace idempotency::sealing {
namespace {

constexpr int status_of_step = 200;
constexpr std::size_t longest_body_to_read = std::size_t{1024} * 1024;

/// Whether a replay omits this header, because it describes one connection or the time of the first response.
/// @param name in lower case
bool is_omitted(std::string_view name) {
    constexpr std::string_view omitted[] = {"connection",        "content-length", "correlation-id", "date",
                                            "keep-alive",        "retry-after",    "server",         "trailer",
                                            "transfer-encoding", "upgrade",        "x-powered-by"};
    return std::ranges::find(omitted, name) != std::end(omitted) || name.starts_with("ratelimit") ||
           name.starts_with("x-ratelimit");
}

std::string joined_values(const http::Headers& headers, std::string_view name) {
    std::string joined;
    std::string_view separator;
    for (const std::string_view value : headers.all(name)) {
        joined.append(std::exchange(separator, ", ")).append(value);
    }
    return joined;
}

/// The headers that a replay gets, with names in lower case. Only Set-Cookie can have several lines.
http::Headers headers_to_seal(const Operation& operation, const http::Headers& headers) {
    http::Headers kept;
    for (const auto& [given_name, value] : headers) {
        const std::string name = lower_case_header_name(given_name);
        if (name == "set-cookie") {
            if (store::is_replayed(operation, value)) {
                kept.add(name, value);
            }
        } else if (!is_omitted(name) && !kept.get(name)) {
            kept.add(name, joined_values(headers, name));
        }
    }
    return kept;
}

std::optional<std::string> text_member_of_body(const http::Response& response, std::string_view name) {
    const std::string_view type = response.headers.get("Content-Type").value_or("");
    const bool may_be_json = type.empty() || type.contains("json");
    if (!may_be_json || response.body.size() > longest_body_to_read) {
        return std::nullopt;
    }
    return text_member_of(response.body, name);
}

/// Adds Cache-Control, and the Location of a 201, to `headers`, unless the handler has set them in its `response`.
void add_default_headers(const Operation& operation, const http::Response& response, http::Headers& headers) {
    if (!response.headers.get("Cache-Control")) {
        headers.add("Cache-Control", "no-store");
    }
    if (response.status != 201 || operation.location.empty() || response.headers.get("Location")) {
        return;
    }
    if (const std::optional<Uuid> id = resource_id_of(response)) {
        headers.add("Location", with_each_replaced(operation.location, "{resource_id}", id->to_string()));
    }
}

/// The path of an absolute or relative URL that has a query.
std::optional<std::string_view> path_before_query(std::string_view url) {
    const std::size_t query = url.find('?');
    if (query == std::string_view::npos) {
        return std::nullopt;
    }
    url = url.substr(0, query);
    const std::size_t scheme_end = url.find_first_not_of("abcdefghijklmnopqrstuvwxyz");
    if (scheme_end == 0 || scheme_end == std::string_view::npos || !url.substr(scheme_end).starts_with("://")) {
        return url;
    }
    const std::size_t path = url.find('/', scheme_end + std::string_view("://").size());
    return path == std::string_view::npos ? "" : url.substr(path);
}

/// The path in an action such as "POST /orders". It is empty for an action such as "orders.create".
std::string_view path_of_action(std::string_view action) {
    const std::size_t space = action.find(' ');
    const std::string_view rest = space == std::string_view::npos ? "" : action.substr(space + 1);
    return rest.substr(0, rest.find(' '));
}

/// Any header can contain a token, so PostgreSQL gets only constants. They tell it whether the response is an HTML
/// page, whether it is a redirect, and whether that redirect only changes the query.
http::Headers stand_in_headers(const Operation& operation, const http::Response& response) {
    http::Headers headers;
    const std::string_view type = response.headers.get("Content-Type").value_or("");
    const bool is_page = type.starts_with("text/html") || type.starts_with("application/xhtml");
    headers.add("Content-Type", is_page ? "text/html" : "");
    const std::optional<std::string_view> location = response.headers.get("Location");
    if (location && response.status / 100 == 3) {
        const std::optional<std::string_view> path = path_before_query(*location);
        const bool keeps_path = path && (path->empty() || *path == path_of_action(operation.action));
        headers.add("Location", keeps_path ? "?" : "/");
    }
    return headers;
}

http::Headers headers_to_replay(const Operation& operation, const http::Headers& unsealed) {
    http::Headers headers;
    for (const auto& [name, value] : unsealed) {
        if (name != "set-cookie" || !operation.replay_cookies.empty()) {
            headers.add(capitalized_header_name(name), value);
        }
    }
    return headers;
}

}  // namespace

SealedRequest::SealedRequest(std::span<const Secret> secrets, const Operation& operation, std::string owner,
                             std::string hash)
    : secrets_(secrets),
      operation_(&operation),
      owner_(std::move(owner)),
      hashes_{std::move(hash), {}},
      secret_(&secrets.front()),
      fingerprints_(keyed_with(*secret_)) {}

void SealedRequest::write_plain(std::string fingerprint) {
    fingerprints_ = {plain_.emplace(std::move(fingerprint)), {}};
}

void SealedRequest::add_older(std::vector<std::string> hashes) {
    hashes_.older = std::move(hashes);
    fingerprints_ = plain_ ? Fingerprints{*plain_, hashes_.older} : keyed_with(*secret_);
}

const Secret* SealedRequest::find(std::string_view label) const noexcept {
    const auto found = std::ranges::find(secrets_, label, &Secret::label);
    return found != secrets_.end() ? &*found : nullptr;
}

Fingerprints SealedRequest::keyed_with(const Secret& secret) const {
    Fingerprints keyed{secret.fingerprint(owner_, hashes_.current), {}};
    for (const std::string& hash : hashes_.older) {
        keyed.older.push_back(secret.fingerprint(owner_, hash));
    }
    return keyed;
}

bool SealedRequest::adopt(std::string_view stored_fingerprint) {
    const std::optional<std::string> label = label_of_fingerprint(stored_fingerprint);
    const Secret* const secret = label ? find(*label) : &secrets_.front();
    if (secret == nullptr) {
        return false;
    }
    // We send just one fingerprint, because PostgreSQL tries the older ones only for a key that has its response.
    const Fingerprints candidates = label ? keyed_with(*secret) : hashes_;
    const auto older = std::ranges::find(candidates.older, stored_fingerprint);
    fingerprints_ = {older != candidates.older.end() ? *older : candidates.current, {}};
    secret_ = secret;
    plain_.reset();
    return true;
}

http::Response SealedRequest::seal(const http::Response& response) const {
    http::Response stand_in{response.status, stand_in_headers(*operation_, response), {}};
    if (response.status == 409 && text_member_of_body(response, "code") == "request_in_progress") {
        // The handler passes on another service's refusal. PostgreSQL has to see this code, so that it stores nothing.
        stand_in.body = R"({"code":"request_in_progress"})";
        return stand_in;
    }
    http::Headers headers = response.headers;
    add_default_headers(*operation_, response, headers);
    stand_in.body = secret_->seal({owner_, fingerprints_.current}, response.status,
                                  headers_to_seal(*operation_, headers), response.body, random_nonce());
    return stand_in;
}

http::Response SealedRequest::seal_step(std::string_view name, std::string_view result) const {
    const Row row{owner_, fingerprints_.current, name};
    return {status_of_step, {}, secret_->seal(row, status_of_step, {}, result, random_nonce())};
}

void SealedRequest::add_our_headers(http::Response& response) const {
    add_default_headers(*operation_, response, response.headers);
}

std::optional<http::Response> SealedRequest::unseal(const http::Response& replay,
                                                    std::optional<std::string_view> step) const {
    const Secret* const secret = find(label_of_body(replay.body).value_or(""));
    if (secret == nullptr) {
        return std::nullopt;
    }
    // The reply does not say which of our fingerprints the row has.
    std::optional<http::Response> response =
        secret->unseal({owner_, fingerprints_.current, step}, replay.status, replay.body);
    for (auto older = fingerprints_.older.begin(); !response && older != fingerprints_.older.end(); ++older) {
        response = secret->unseal({owner_, *older, step}, replay.status, replay.body);
    }
    if (!response && plain_) {  // a process that seals does not mark wide numbers
        response = secret->unseal({owner_, hashes_.current, step}, replay.status, replay.body);
    }
    if (!response) {
        return std::nullopt;
    }
    response->headers = headers_to_replay(*operation_, response->headers);
    if (const std::optional<std::string_view> flag = replay.headers.get("Idempotent-Replay")) {
        response->headers.set("Idempotent-Replay", std::string(*flag));
    }
    return response;
}

std::optional<Uuid> resource_id_of(const http::Response& response) {
    return Uuid::parse(text_member_of_body(response, "id").value_or(""));
}

}  // namespace idempotency::sealing
