// The only file that uses private names of cpp-httplib. It lets a route read its body itself, and still keep its place
// in the order of routes. It also tells whether a route streams its response.
#pragma once

#include <httplib.h>

#include <algorithm>
#include <cstddef>
#include <memory>
#include <regex>
#include <string>
#include <tuple>
#include <utility>

// httplib's version is only a string, so we look for a macro of that time. Some older versions work, so this is only a
// warning.
#if !defined(CPPHTTPLIB_VERSION_NUM) && !defined(CPPHTTPLIB_MULTIPART_FORM_DATA_FILE_MAX_COUNT)
#warning "pg_idempotency supports cpp-httplib 0.11.4 and later. Update httplib.h."
#endif

/// httplib has two lists of routes per method. It asks the routes that read their body first. For the plain ones it
/// reads the body, takes an upload apart, and refuses a form of more than 8 KiB. An operation needs the order of a
/// plain route and the bytes of a reading one, and the public interface of httplib cannot give both. So an operation is
/// registered as a plain route, and moves to the other list when the server starts.
namespace idempotency::httplib_routes {

/// Makes private members available through members_of(Name). C++ does not check access in the arguments of an explicit
/// instantiation.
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

bool has_content_provider(const auto& response) {
    if constexpr (requires { response.owned_provider_; }) {  // from httplib 0.73 on
        return response.owned_provider_.provider != nullptr;
    } else {
        return response.content_provider_ != nullptr;
    }
}

/// Whether httplib will get the body later, from a content provider or a file.
template <typename Response>
bool is_streamed(const Response& response) {
    // Test for the public name, so that a change of the private name fails to compile.
    if constexpr (requires(Response other) { other.set_file_content(""); }) {
        return has_content_provider(response) || !response.file_content_path_.empty();
    } else {
        return has_content_provider(response);
    }
}

/// Reads the body as the client sent it, also that of an upload.
inline bool read_bytes(const httplib::Request& request, const httplib::ContentReader& read,
                       const httplib::ContentReceiver& receive) {
    if (!request.is_multipart_form_data()) {
        return read(receive);
    }
    auto& headers = const_cast<httplib::Request&>(request).headers;
    const httplib::Headers sent = headers;
    headers.erase("Content-Type");  // or httplib would take the upload apart
    const bool complete = read(receive);
    headers = sent;
    return complete;
}

/// Reads the body into the request, as httplib does for a plain route: with its files, its parameters and its limits.
/// @return false if the body could not be read. The response then has the error status.
inline bool read_for_plain_route(Server& server, httplib::Request& request, httplib::Response& response,
                                 const httplib::ContentReader& read) {
    httplib::detail::BufferStream body;
    std::size_t length = 0;
    const auto keep = [&](const char* data, std::size_t size) {
        length += size;
        return body.write(data, size) >= 0;
    };
    if (!read_bytes(request, read, keep)) {
        return false;
    }
    const httplib::Headers sent = request.headers;
    for (const char* name : {"Transfer-Encoding", "Content-Encoding", "Content-Length"}) {
        request.headers.erase(name);  // the body is decoded by now
    }
    request.headers.emplace("Content-Length", std::to_string(length));
    const auto [read_content] = members_of(ReadContent{});
    const bool complete = (server.*read_content)(body, request, response);
    request.headers = sent;
    return complete;
}

/// A reading route that leaves a request to a plain route if that was registered before it, and matches too.
/// This is for httplib before 0.13, whose patterns are regular expressions, and which runs nothing between its routing
/// and a handler.
/// @param earlier how many routes of `plain` were registered before this route
auto in_order(Server& server, const auto& plain, std::size_t earlier, std::regex pattern,
              Server::HandlerWithContentReader handler) {
    auto choosing = [&server, &plain, earlier, handler = std::move(handler)](const httplib::Request& request,
                                                                             httplib::Response& response,
                                                                             const httplib::ContentReader& read) {
        for (std::size_t i = 0; i < earlier; ++i) {
            const auto& [plain_pattern, plain_handler] = plain[i];
            if (!std::regex_match(request.path, plain_pattern)) {
                continue;
            }
            auto& theirs = const_cast<httplib::Request&>(request);
            if (read_for_plain_route(server, theirs, response, read)) {
                std::regex_match(theirs.path, theirs.matches, plain_pattern);
                plain_handler(theirs, response);
            } else if (response.status < 400) {
                response.status = 400;
            }
            return;
        }
        handler(request, response, read);
    };
    return std::pair(std::move(pattern), std::move(choosing));
}

/// A matcher of httplib that fails if an earlier plain route matches too.
template <typename Matcher, typename Routes>
class UnlessEarlier final : public Matcher {
public:
    /// @param pattern the text of the route, in the versions of httplib whose matchers know it
    template <typename... Pattern>
    UnlessEarlier(const Routes& plain, std::size_t earlier, std::unique_ptr<Matcher> own, const Pattern&... pattern)
        : Matcher(pattern...), plain_(plain), earlier_(earlier), own_(std::move(own)) {}

    bool match(httplib::Request& request) const override {
        if (!own_->match(request)) {
            return false;
        }
        httplib::Request probe;  // a pattern that does not match would clear the matches of the request
        probe.path = request.path;
        const auto matches = [&probe](const auto& route) { return route.first->match(probe); };
        return std::none_of(plain_.begin(), plain_.begin() + static_cast<std::ptrdiff_t>(earlier_), matches);
    }

private:
    const Routes& plain_;
    std::size_t earlier_;
    std::unique_ptr<Matcher> own_;
};

/// Keeps the order of routes in newer versions of httplib, whose patterns are matchers. httplib calls the plain route
/// itself, so its pre-request handler sees that route and its body.
template <typename Routes, typename Matcher>
auto in_order(Server&, const Routes& plain, std::size_t earlier, std::unique_ptr<Matcher> own,
              Server::HandlerWithContentReader handler) {
    using Ordered = UnlessEarlier<Matcher, Routes>;
    if constexpr (requires { own->pattern(); }) {
        const std::string pattern = own->pattern();
        return std::pair(std::make_unique<Ordered>(plain, earlier, std::move(own), pattern), std::move(handler));
    } else {
        return std::pair(std::make_unique<Ordered>(plain, earlier, std::move(own)), std::move(handler));
    }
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
        (server.*reading_routes).emplace_back(in_order(server, plain, earlier, std::move(route->first), *reader));
        // NOLINTNEXTLINE(clang-analyzer-cplusplus.NewDeleteLeaks): the std::function of the route owns that memory
        route = plain.erase(route);
    }
}

/// From now on, each handler of the type `Reader` reads its body itself. Call it after all routes are registered, and
/// before the first request.
template <typename Reader>
void let_read(Server& server) {
    move_readers<Reader>(server, Post{});
    move_readers<Reader>(server, Put{});
    move_readers<Reader>(server, Patch{});
    move_readers<Reader>(server, Delete{});
}

}  // namespace idempotency::httplib_routes
