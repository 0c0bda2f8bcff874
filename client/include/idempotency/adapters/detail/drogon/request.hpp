// A keyed request while the advice holds it back: how it reaches its handler, and how its response is sent.
//
// An advice cannot hold back the response of its handler. So the run takes the request through the router again, or
// through the rest of its route behind DrogonMiddleware. The middlewares on that second pass get a response that nobody
// sends, and the middlewares on the first pass get our response.
#pragma once

#include <drogon/HttpAppFramework.h>

#include <atomic>
#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <utility>

#include "messages.hpp"
#include "run.hpp"

namespace idempotency::on_drogon {

/// The attribute of a keyed request. It leads to the run of the handler.
class Attribute {
public:
    static constexpr const char* name = "idempotency";

    /// Null for a request without a key.
    [[nodiscard]] static std::shared_ptr<Attribute> of(const drogon::HttpRequest& request) {
        return request.attributes()->get<std::shared_ptr<Attribute>>(name);
    }

    [[nodiscard]] std::shared_ptr<Run> run() const {
        const std::scoped_lock lock(mutex_);
        return run_;
    }

    void begin(std::shared_ptr<Run> run) {
        const std::scoped_lock lock(mutex_);
        run_.swap(run);
    }

    // NOLINTBEGIN(*-non-private-member-variables-in-classes): plain notes about the request, which need no mutex
    std::atomic<bool> has_passed_filters = false;
    /// The JSON body that we passed to Drogon. Only the code that sends the response uses it.
    std::string json_of_response;
    // NOLINTEND(*-non-private-member-variables-in-classes)

private:
    mutable std::mutex mutex_;
    std::shared_ptr<Run> run_;
};

/// Null for a request without a key, and until its handler runs.
inline std::shared_ptr<Run> run_of(const drogon::HttpRequestPtr& request) {
    const auto attribute = Attribute::of(*request);
    return attribute ? attribute->run() : nullptr;
}

/// Takes a request from DrogonMiddleware to its handler. A call uses the function up, so call a copy.
using RestOfRoute = std::function<void(drogon::AdviceCallback&&)>;

/// The name of the attribute with a weak pointer to the RestOfRoute. The name has the path in it, because the
/// application can forward a request to another route.
inline std::string name_of_rest(const drogon::HttpRequest& request) { return "idempotency " + request.path(); }

/// Create a HeldRequest in the event loop of its request.
class HeldRequest {
public:
    HeldRequest(drogon::HttpRequestPtr request, drogon::AdviceCallback send)
        : request_(std::move(request)), send_(std::move(send)) {
        request_->attributes()->insert(Attribute::name, attribute_);
    }

    [[nodiscard]] trantor::EventLoop& loop() const noexcept { return loop_; }
    /// False if a filter or an advice has responded in place of the handler.
    [[nodiscard]] bool has_passed_filters() const noexcept { return attribute_->has_passed_filters; }

    /// Takes the request to its handler. Call it in loop().
    void run_handler(std::shared_ptr<Run> run, drogon::AdviceCallback on_response) {
        attribute_->begin(std::move(run));
        if (rest_) {
            return RestOfRoute(*rest_)(std::move(on_response));
        }
        drogon::app().forward(request_, std::move(on_response));
    }

    /// Sends the response. Call it once, in any thread.
    void send(const drogon::HttpResponsePtr& response) {
        if (response->contentType() == drogon::CT_APPLICATION_JSON) {
            attribute_->json_of_response = response->body();
        }
        loop_.queueInLoop([send = std::move(send_), response] { send(response); });
    }

    /// An advice that runs after each handler, and takes its response before a middleware changes it.
    static void take_response(const drogon::HttpRequestPtr& request, const drogon::HttpResponsePtr& response) {
        if (const auto run = run_of(request)) {
            run->prefer(is_stream(*response) ? response : response_for_drogon(response_of(*response), response.get()));
        }
    }

    /// An advice that runs before each response is sent, and applies any changes to its JSON object. Our response was
    /// made from bytes, so Drogon would ignore them.
    static void keep_changes_to_json(const drogon::HttpRequestPtr& request, const drogon::HttpResponsePtr& response) {
        const auto attribute = Attribute::of(*request);
        if (!attribute || response->body().empty() || response->body() != attribute->json_of_response) {
            return;
        }
        const std::optional<Json::Value> unchanged = json_in(attribute->json_of_response);
        if (unchanged && response->getJsonObject() && *response->getJsonObject() != *unchanged) {
            response->setBody(
                std::string(drogon::HttpResponse::newHttpJsonResponse(*response->getJsonObject())->body()));
        }
    }

private:
    trantor::EventLoop& loop_ = *trantor::EventLoop::getEventLoopOfCurrentThread();
    const drogon::HttpRequestPtr request_;
    const std::shared_ptr<Attribute> attribute_ = std::make_shared<Attribute>();
    const std::shared_ptr<RestOfRoute> rest_ =
        request_->attributes()->get<std::weak_ptr<RestOfRoute>>(name_of_rest(*request_)).lock();
    drogon::AdviceCallback send_;
};

}  // namespace idempotency::on_drogon
