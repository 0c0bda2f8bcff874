// The route /hooked of service.cpp, whose response the hooks of the server fill before and after the handler. See
// httplib_test.py.
#pragma once

#include <httplib.h>

#include <atomic>
#include <nlohmann/json.hpp>
#include <string>

/// Older versions of httplib have no user_data, so an application would use a member that the server does not send.
inline std::string& user_of(auto& response) {
    if constexpr (requires { response.user_data; }) {
        if (!response.user_data.has("user")) {
            response.user_data.set("user", std::string());
        }
        return *response.user_data.template get<std::string>("user");
    } else {
        return response.location;
    }
}

/// How many streams httplib has yet to release. /streams responds with it.
inline std::atomic<int> open_streams = 0;

inline void stream_if(bool is_wanted, httplib::Response& response) {
    if (is_wanted) {
        ++open_streams;
        const auto provide = [](std::size_t, std::size_t, httplib::DataSink& sink) { return sink.write("A", 1); };
        response.set_content_provider(1, "text/plain", provide, [](bool) { --open_streams; });
    }
}

/// The header Earlier has the headers for the response, as JSON. The header User-At-End shows what the last hook sees.
inline void add_hooks(httplib::Server& server) {
    server.set_pre_routing_handler([](const httplib::Request& request, httplib::Response& response) {
        if (request.path == "/hooked") {
            user_of(response) = "ann";
            response.status = 202;
            stream_if(request.get_header_value("Stream") == "hook", response);
            for (const nlohmann::json& header : nlohmann::json::parse(request.get_header_value("Earlier"))) {
                response.headers.emplace(header[0], header[1]);
            }
        }
        return httplib::Server::HandlerResponse::Unhandled;
    });
    server.set_post_routing_handler([](const httplib::Request& request, httplib::Response& response) {
        if (request.path == "/hooked") {
            response.set_header("User-At-End", user_of(response));
        }
    });
    server.Post("/streams", [](const auto&, auto& response) { response.body = std::to_string(open_streams); });
}

/// Shows in the header Seen what the first hook has left, and changes the user.
/// The header Erase names a header to remove.
inline void use_hooks(const httplib::Request& request, httplib::Response& response) {
    const nlohmann::json seen = {user_of(response), response.status, response.get_header_value("Trace")};
    response.set_header("Seen", seen.dump());
    user_of(response) += " was served";
    response.headers.erase(request.get_header_value("Erase"));
    stream_if(request.get_header_value("Stream") == "handler", response);
}
