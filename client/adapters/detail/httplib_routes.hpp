// Lets a route of cpp-httplib read its body itself, and still keep its place in the order of routes.
// Included by httplib.hpp. This is the only file that uses private names of httplib.
#pragma once

#include <httplib.h>

#include <cstddef>
#include <regex>
#include <string>
#include <tuple>
#include <utility>

/// httplib has two lists of routes per method. It asks the routes that read their body first. For the plain ones it reads the body, takes an
/// upload apart, and refuses a form of more than 8 KiB. An operation needs the order of a plain route and the bytes of a reading one, and the
/// public interface of httplib cannot give both. So an operation is registered as a plain route, and moves to the other list when the server starts.
namespace idempotency::httplib_routes {

/// Makes private members available through members_of(Name). C++ does not check access in the arguments of an explicit instantiation.
template <typename Name, auto... members>
struct Expose {
    friend auto members_of(Name) { return std::tuple(members...); }
};

// clang-format off
struct Post { friend auto members_of(Post); };
struct Put { friend auto members_of(Put); };
struct Patch { friend auto members_of(Patch); };
struct Delete { friend auto members_of(Delete); };
struct ReadContent { friend auto members_of(ReadContent); };

using httplib::Server;
extern template struct Expose<Post, &Server::post_handlers_, &Server::post_handlers_for_content_reader_>;
extern template struct Expose<Put, &Server::put_handlers_, &Server::put_handlers_for_content_reader_>;
extern template struct Expose<Patch, &Server::patch_handlers_, &Server::patch_handlers_for_content_reader_>;
extern template struct Expose<Delete, &Server::delete_handlers_, &Server::delete_handlers_for_content_reader_>;
extern template struct Expose<ReadContent, &Server::read_content>;
// clang-format on

/// Reads the body as the client sent it, also that of an upload.
inline bool read_bytes(const httplib::Request& request, const httplib::ContentReader& read,
                       const httplib::ContentReceiver& receive) {
    if (!request.is_multipart_form_data()) {
        return read(receive);
    }
    auto& headers = const_cast<httplib::Request&>(request).headers;
    const httplib::Headers sent = headers;
    headers.erase("Content-Type");  // else httplib would take it apart
    const bool complete = read(receive);
    headers = sent;
    return complete;
}

/// Reads the body into the request, as httplib does for a plain route: with its files, its parameters and its limits.
/// @return false if it could not. The response has the status then.
inline bool read_for_plain_route(Server& server, httplib::Request& request, httplib::Response& response,
                                 const httplib::ContentReader& read) {
    httplib::detail::BufferStream body;
    const auto keep = [&body](const char* data, std::size_t size) { return body.write(data, size) >= 0; };
    if (!read_bytes(request, read, keep)) {
        return false;
    }
    const httplib::Headers sent = request.headers;
    for (const char* name : {"Transfer-Encoding", "Content-Encoding", "Content-Length"}) {
        request.headers.erase(name);  // the body is decoded by now
    }
    request.headers.emplace("Content-Length", std::to_string(body.get_buffer().size()));
    const auto [read_content] = members_of(ReadContent{});
    const bool complete = (server.*read_content)(body, request, response);
    request.headers = sent;
    return complete;
}

/// Notes the parts of the path in the request, as httplib does.
/// @param pattern a regular expression in httplib 0.11, and a pointer to a matcher in newer versions
bool matches(const auto& pattern, httplib::Request& request) {
    if constexpr (requires { pattern->match(request); }) {
        return pattern->match(request);
    } else {
        return std::regex_match(request.path, request.matches, pattern);
    }
}

/// A reading route that leaves a request to a plain route if that was registered before it, and matches too.
/// @param earlier how many routes of `plain` were registered before it
Server::HandlerWithContentReader in_order(Server& server, const auto& plain, std::size_t earlier,
                                          Server::HandlerWithContentReader handler) {
    return [&server, &plain, earlier, handler = std::move(handler)](
               const httplib::Request& request, httplib::Response& response, const httplib::ContentReader& read) {
        httplib::Request probe;  // a pattern that does not match would clear the matches of the request
        probe.path = request.path;
        for (std::size_t i = 0; i < earlier; ++i) {
            const auto& [pattern, plain_handler] = plain[i];
            if (!matches(pattern, probe)) {
                continue;
            }
            auto& theirs = const_cast<httplib::Request&>(request);
            if (read_for_plain_route(server, theirs, response, read) && matches(pattern, theirs)) {
                plain_handler(theirs, response);
            } else if (response.status < 400) {
                response.status = 400;
            }
            return;
        }
        handler(request, response, read);
    };
}

/// Moves the plain routes of one method whose handler is a `Reader` to the reading routes.
template <typename Reader, typename Method>
void move_readers(Server& server, Method method) {
    const auto [plain_routes, reading_routes] = members_of(method);
    auto& plain = server.*plain_routes;
    for (auto route = plain.begin(); route != plain.end();) {
        const Reader* const reader = route->second.template target<Reader>();
        if (reader == nullptr) {
            ++route;
            continue;
        }
        const auto earlier = static_cast<std::size_t>(route - plain.begin());
        (server.*reading_routes).emplace_back(std::move(route->first), in_order(server, plain, earlier, *reader));
        route = plain.erase(route);
    }
}

/// From now on, each handler of the type `Reader` reads its body itself. Call it after all routes are registered, and before the first request.
template <typename Reader>
void let_read(Server& server) {
    move_readers<Reader>(server, Post{});
    move_readers<Reader>(server, Put{});
    move_readers<Reader>(server, Patch{});
    move_readers<Reader>(server, Delete{});
}

}  // namespace idempotency::httplib_routes
