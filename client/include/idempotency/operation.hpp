// An Operation has the options of one endpoint, a Route adds its method and path, and an Actor is the sender of a
// request. Most endpoints of a Stage need a name and little else:
//
//     const Operation list{.action = "orders.list"};
//     const Operation create{.action = "orders.create", .keyed = true, .location = "/orders/{resource_id}"};
//     const Route replace{"PUT", "/orders/{id}", {.action = "orders.replace", .keyed = true}};
//
// The defaults suit a JSON API: a keyed operation requires a key, and refuses a query string and a binary response.
// Each option below is described for Stage. What differs with AtMostOnce, libpqxx and Drogon follows after Operation.
#pragma once

#include <any>
#include <chrono>
#include <cstddef>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "idempotency/core/export.hpp"
#include "idempotency/core/uuid.hpp"
#include "idempotency/http.hpp"

namespace idempotency {

/// The name and the idempotency options of one endpoint of your API, such as POST /orders.
struct Operation {
    std::string action;  ///< the name of the operation, which is stored with the key, e.g. "orders.create"
    /// Whether the operation uses the header Idempotency-Key. Otherwise the header is ignored.
    bool keyed = false;
    bool key_required = true;  ///< whether a keyed operation refuses a request without the header
    /// The most bytes of a body that we parse, which can need about 35 times the size of a form in memory, and 20 times
    /// that of JSON. A larger body gets a 413.
    std::size_t body_limit = std::size_t{1024} * 1024;
    /// The Location header of the operation's 201 responses, e.g. "/api/v1/orders/{resource_id}". The placeholder
    /// stands for the member "id" of the JSON body, which can be a UUID, an integer or any text. If this is empty, or
    /// the body has no such id, no header is added.
    std::string location = {};
    /// The operation as one SQL statement. No handler runs, and a new request needs one round trip to the database.
    /// See run_statement.
    std::string statement = {};
    /// Whether a 301, 302 or 303 with a Location is a success, so that the handler's work commits and a retry is
    /// redirected too. That redirect is stored only if the handler has run a statement that can write or lock rows.
    /// With false, every 3xx rolls back. In steps, a redirect is always a success.
    bool redirects = true;
    /// Whether the handler runs in steps, for slow calls to other services: see Context::step. Each request needs a key
    /// and a principal.
    bool in_steps = false;
    /// How long the operation's keys are kept. With 0, the setting idempotency.key_ttl decides.
    std::chrono::seconds ttl{0};
    /// Members of a JSON body or fields of a form that can differ in a retry, as JSON Pointers:
    /// {"/sent_at", "/items/*/nonce"}
    std::vector<std::string> ignored_fields = {};
    /// Whether a request with a key can have a query string, which then counts in its fingerprint.
    bool allows_query = false;
    /// Whether a response body can have any bytes. Otherwise the body has to be text, and JSON unless the response has
    /// another Content-Type.
    bool binary = false;
    /// Statuses from 400 to 599 that are never stored, so the retry runs. You need not list 401, 428 and 429.
    std::vector<int> temporary_statuses = {};
    /// The names of the cookies that are stored with the response, so that a retry gets them too. No other cookie
    /// reaches the database.
    std::vector<std::string> replay_cookies = {};
    /// Leave it unset for Stage, whose handlers always run in one transaction with their key.
    std::optional<bool> atomic = {};
    /// Further statuses that are stored like a 422, so that a retry gets the same refusal. For example, with {402}, a
    /// retry cannot make a refused transfer after a top-up. List any 4xx except 401, 428, 429 and `temporary_statuses`.
    std::vector<int> final_statuses = {};
};

// AtMostOnce, libpqxx and Drogon serve handlers that were written without keys, so some options differ there:
// - atomic: with false, the handler keeps its own commits, and its first write marks the key. If it is unset,
//   protocol::Options::atomic decides.
// - keyed: with libpqxx and AtMostOnce, true honours the header on every method. With false, the header is optional
//   whatever key_required says, and is ignored on GET, HEAD, OPTIONS and TRACE.
// - body_limit: a larger body is hashed as bytes, so a retry has to send the same bytes. It gets a 413 only if it has a
//   key, and ignored_fields is not empty.
// - redirects: with libpqxx and Drogon, a redirect is always a success.
// - allows_query and binary: libpqxx allows any query string and any body.
// - temporary_statuses: with own commits, listing 500 also lets a retry run after an exception, which repeats the
//   writes before that exception.

/// An operation with its method and path. idempotency-openapi generates routes from the description of your API.
struct IDEMPOTENCY_EXPORT Route {
    std::string method;  ///< upper case
    /// Such as "/api/v1/orders/{id}", without percent-encoding. A parameter stands for one segment, or a part of one.
    std::string path;
    Operation operation;  ///< what to pass to Stage::handle for a request that matches

    /// Whether the request has this method and path. If so, this sets its path_parameters. A HEAD matches a GET.
    /// Try /orders/new before /orders/{id}, because both match that path.
    [[nodiscard]] bool match(http::Request& request) const;
};

/// The sender of a request: Actor{user.uuid}, or Actor{Uuid::of("user", 4711)} if your ids are not UUIDs.
struct IDEMPOTENCY_EXPORT Actor {
    /// Tells one guest from the others.
    struct Guest {
        std::string id_sha256;                   ///< the SHA-256 of the guest's id, in hexadecimal
        std::optional<std::string> tenant = {};  ///< separates the keys of one guest
    };

    /// The owner of the keys: an id in the table principals. An anonymous request has none, so its key has no effect.
    std::optional<Uuid> principal_id;
    std::any data = {};                  ///< more about the user for your handlers, such as the session or the roles
    std::optional<Guest> as_guest = {};  ///< set by guest()

    /// The actor for a user. The id `user` can be any text, and need not be a UUID. Our libraries in other languages
    /// derive the same principal from the same id.
    /// @param user if it is empty, the request is anonymous
    /// @param tenant separates the keys of one user
    [[nodiscard]] static Actor of(std::string_view user, std::optional<std::string_view> tenant = std::nullopt);

    /// The actor for a visitor who has not signed in. A guest never gets the response of another guest, or of a user.
    /// All guests of a tenant have the same principal_id, so do not use it as the owner of your own rows. Without
    /// create_principals, insert that id into principals once:
    /// idempotency_key('guests'), or idempotency_key('guests', tenant).
    ///
    /// @param id a secret that is the same in each retry, such as the value of a session cookie. Only its hash reaches
    /// the database. If the id is empty, the actor is anonymous.
    [[nodiscard]] static Actor guest(std::string_view id, std::optional<std::string_view> tenant = std::nullopt);
};

}  // namespace idempotency
