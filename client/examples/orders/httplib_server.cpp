// The orders server on cpp-httplib.
// Called by main.cpp.
#include <httplib.h>
#include <csignal>

#include <atomic>
#include <chrono>
#include <stdexcept>
#include <thread>

#include "idempotency/adapters/httplib.hpp"
#include "orders.hpp"
#include "server.hpp"

namespace orders {
namespace {

void add_routes(httplib::Server& server, const idempotency::HttplibAdapter& adapter, const Service& service) {
    for (const Route& route : service.routes.all()) {
        adapter.add(server, route.entry, route.handler);
    }
    server.Get("/health", [](const httplib::Request&, httplib::Response& response) {
        response.set_content(R"({"status":"ok"})", "application/json");
    });
    if (!service.shop.empty()) {
        server.Get("/", [&](const httplib::Request&, httplib::Response& response) {
            response.set_content(service.shop, "text/html; charset=utf-8");
        });
        server.Get("/shop", [&](const httplib::Request&, httplib::Response& response) {
            response.set_content(service.accounts(), "application/json");
        });
    }
    server.Get("/metrics", [&](const httplib::Request&, httplib::Response& response) {
        response.set_content(service.metrics(), "text/plain; version=0.0.4");
    });
}

}  // namespace

void serve_with_httplib(const Service& service, const std::string& host, int port,
                        const std::function<void(int)>& listening) {
    const idempotency::HttplibAdapter adapter(service.stage, service.authenticate);
    httplib::Server server;
    idempotency::HttplibAdapter::configure(server, service.threads, body_limit);
    server.set_error_handler([&](const httplib::Request& request, httplib::Response& response) {
        if (response.body.empty() && (response.status == 413 || !response.has_header("Correlation-Id"))) {
            // httplib has no 405 of its own: a path without the method is as unknown to it as any other.
            adapter.refuse(request, response, refusal(service.routes, request.path, response.status));
        }
    });
    add_routes(server, adapter, service);

    const int bound = port == 0 ? server.bind_to_any_port(host) : server.bind_to_port(host, port) ? port : -1;
    if (bound < 0) {
        throw std::runtime_error("cannot listen on " + host + ":" + std::to_string(port));
    }
    listening(bound);
    std::atomic<bool> ended = false;
    std::thread stopper([&] {
        sigset_t ending;
        sigemptyset(&ending);
        sigaddset(&ending, SIGTERM);
        sigaddset(&ending, SIGINT);
        int signal = 0;
        sigwait(&ending, &signal);
        // httplib forgets a stop() that comes before it runs, and tells nobody when it does.
        while (!server.is_running() && !ended) {
            std::this_thread::sleep_for(std::chrono::milliseconds(1));
        }
        server.stop();
    });
    const bool served = server.listen_after_bind();
    ended = true;
    // It may still wait when listening failed.
    // NOLINTNEXTLINE(bugprone-bad-signal-to-kill-thread,cert-pos44-c): it takes the signal with sigwait
    pthread_kill(stopper.native_handle(), SIGTERM);
    stopper.join();
    if (!served) {
        throw std::runtime_error("cannot serve on " + host + ":" + std::to_string(bound));
    }
}

}  // namespace orders
