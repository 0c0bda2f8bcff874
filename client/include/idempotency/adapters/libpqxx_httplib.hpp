// Protects the existing handlers of a service on cpp-httplib and libpqxx:
//
//     server.Post("/orders", routes.protect(operation, handler));
//
// Only the server's set_payload_max_length limits the size of a body, so set it.
#pragma once

#include <httplib.h>

#include <algorithm>
#include <concepts>
#include <cstddef>
#include <functional>
#include <limits>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "detail/httplib/run.hpp"
#include "detail/httplib/request.hpp"
#include "detail/require_function.hpp"
#include "libpqxx.hpp"

namespace idempotency::libpqxx {

/// Wraps handlers. Each result is an ordinary handler that you register with httplib::Server yourself, so the order of
/// your routes and the limits of your server do not change.
///
/// Your handler gets the response as httplib and your pre-routing handler have prepared it, with their headers and
/// user_data. Only the headers that your handler adds or changes are
/// stored, because the pre-routing handler runs for a retry too. So if your handler removes one of the prepared
/// headers, a replay still has that header.
class HttplibRoutes {
public:
    /// Says who has sent a request, or refuses it. An exception goes to the server.
    using Authenticate = std::function<std::variant<Actor, Problem>(const httplib::Request&)>;

    /// @param database must outlive the server
    HttplibRoutes(const Database& database, Authenticate authenticate)
        : database_(&database), authenticate_(std::move(authenticate)) {}

    /// A temporary Database would dangle. Keep it in a variable that outlives the server.
    HttplibRoutes(const Database&& database, Authenticate authenticate) = delete;

    /// Returns the handler to register with the server. In a keyed request that runs in one transaction, your handler
    /// cannot stream its response. If your handler throws, httplib gets the exception after the rollback. There are two
    /// special cases: a temporary database error becomes a 503, and any other exception in an operation with steps
    /// becomes a 500.
    /// @param operation as for Database::handle. Its body_limit applies to an upload only if the operation requires a
    /// key, so limit uploads with set_payload_max_length.
    [[nodiscard]] httplib::Server::Handler protect(Operation operation, httplib::Server::Handler handler) const {
        return [routes = *this, operation = std::move(operation), handler = std::move(handler)](
                   const httplib::Request& request, httplib::Response& response) {
            routes.handle(Database::with_key(operation, request.method), handler, request, response);
        };
    }

    /// Returns the handler to register for a path with several operations, such as /graphql.
    /// @param operation_of returns the Operation for a request. The key has an effect only if that operation is keyed.
    /// For an optional key, also set key_required to false. An exception goes to the server.
    template <std::invocable<const httplib::Request&> OperationOf>
    [[nodiscard]] httplib::Server::Handler protect(OperationOf operation_of, httplib::Server::Handler handler) const {
        return [routes = *this, operation_of = std::move(operation_of), handler = std::move(handler)](
                   const httplib::Request& request, httplib::Response& response) {
            routes.handle(operation_of(request), handler, request, response);
        };
    }

private:
    static bool requires_key(const Operation& operation) {
        return operation.in_steps || (operation.keyed && operation.key_required);
    }

    void handle(Operation operation, const httplib::Server::Handler& handler, const httplib::Request& request,
                httplib::Response& response) const {
        idempotency::detail::require_function(authenticate_, "the authenticate function of libpqxx::HttplibRoutes");
        // httplib has parsed the upload already, so its parts count whatever their size is.
        if (request.is_multipart_form_data() && !requires_key(operation)) {
            operation.body_limit = std::numeric_limits<std::size_t>::max();
        }
        bool is_untouched = false;
        idempotency::detail::HttplibRun run(response);
        const http::Request translated = idempotency::detail::from_httplib(request, database_->header());
        http::Response result = database_->respond_or_throw(operation, authenticate_(request), translated, [&] {
            idempotency::detail::require_function(handler, "the handler function of libpqxx::HttplibRoutes::protect");
            is_untouched = !Database::context().is_keyed();
            if (is_untouched) {
                handler(request, response);
                return http::Response{idempotency::detail::status_of(response), {}, {}};
            }
            run.begin();
            handler(request, response);
            if (httplib_routes::is_streamed(response)) {
                mark_stream(run);
            }
            return run.take();
        });
        if (is_untouched) {
            return;
        }
        // Ignore a Range header, because httplib could answer it with a 416 although the handler has run.
        const_cast<httplib::Request&>(request).ranges.clear();
        run.send(std::move(result));
    }

    static void mark_stream(idempotency::detail::HttplibRun& run) {
        try {
            Database::context().mark_streamed_response();
        } catch (...) {
            run.discard();  // otherwise httplib would send the stream with the error response
            throw;
        }
    }

    const Database* database_;
    Authenticate authenticate_;
};

}  // namespace idempotency::libpqxx
