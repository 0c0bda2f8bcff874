// The driver for requests with own commits. It does what an exchange says, with callbacks in Drogon's main loop, so no
// thread waits in it.
#pragma once

#include <drogon/HttpAppFramework.h>

#include <atomic>
#include <chrono>
#include <exception>
#include <functional>
#include <memory>
#include <utility>
#include <variant>

#include "own_commits_watch.hpp"
#include "request.hpp"
#include "idempotency/own_commits.hpp"

namespace idempotency::on_drogon {

class OwnCommitsDriver : public std::enable_shared_from_this<OwnCommitsDriver> {
public:
    /// @param spares must outlive the work of the handler
    /// @param limit how long each wait for a connection can take. The handler has no deadline, as without a key.
    OwnCommitsDriver(std::shared_ptr<own_commits::Exchange> exchange, orm::DbClientPtr pool, HeldRequest request,
                     SpareConnections& spares, std::chrono::milliseconds limit)
        : exchange_(std::move(exchange)),
          pool_(std::move(pool)),
          request_(std::move(request)),
          spares_(spares),
          limit_(limit) {}

    /// @param first the result of Exchange::start
    void start(own_commits::Next first) {
        resume([next = std::move(first)]() mutable { return std::move(next); });
    }

private:
    using Transition = std::function<own_commits::Next()>;

    /// The callback of the handler. If the handler drops it, no response can come, and the key has to be closed.
    class Responder {
    public:
        explicit Responder(std::shared_ptr<Watch> watch) : watch_(std::move(watch)) {}
        Responder(const Responder&) = delete;
        Responder& operator=(const Responder&) = delete;

        ~Responder() {
            if (!has_responded_) {
                respond(nullptr);
            }
        }

        void respond(const drogon::HttpResponsePtr& response) {
            has_responded_ = true;
            watch_->respond(response);
            watch_->limit_the_wait();
        }

    private:
        const std::shared_ptr<Watch> watch_;
        std::atomic<bool> has_responded_ = false;
    };

    /// Goes on in the main loop, from any thread.
    void resume(Transition transition) {
        loop_.queueInLoop([self = shared_from_this(), next = std::move(transition)] { self->go(next); });
    }

    // NOLINTNEXTLINE(misc-no-recursion): after failures, the exchange ends with a response
    void go(const Transition& transition) {
        try {
            std::visit([this](auto next) { perform(std::move(next)); }, transition());
        } catch (...) {
            go([this, exception = std::current_exception()] { return exchange_->failed(exception); });
        }
    }

    void perform(own_commits::Pause pause) {
        loop_.runAfter(pause.duration, [this, self = shared_from_this()] { go([this] { return exchange_->done(); }); });
    }

    void perform(protocol::Query query) {
        ShortTransaction::run(pool_, std::move(query), limit_, [this, self = shared_from_this()](const auto& outcome) {
            resume([this, outcome] {
                if (const auto* const error = std::get_if<Error>(&outcome)) {
                    throw *error;
                }
                return exchange_->done(std::get<protocol::Values>(outcome));
            });
        });
    }

    void perform(own_commits::Handle handle) {
        const auto run_beside = [&spares = spares_, pool = pool_, limit = limit_](protocol::Query query,
                                                                                  ShortTransaction::Then then) {
            ShortTransaction::run(spares.beside(*pool), std::move(query), limit, std::move(then));
        };
        const auto on_return = [this, self = shared_from_this()](const drogon::HttpResponsePtr& response) {
            resume([this, response] { return handled(response); });
        };
        watch_ = std::make_shared<Watch>(pool_, exchange_, Marker(std::move(handle.attempt), run_beside), on_return);
        request_.loop().queueInLoop([self = shared_from_this(), watch = watch_] {
            self->request_.run_handler(watch, [responder = std::make_shared<Responder>(watch)](const auto& response) {
                responder->respond(response);
            });
        });
    }

    own_commits::Next handled(const drogon::HttpResponsePtr& response) {
        if (!response) {
            throw ProgramError("the handler has dropped its callback without a response");
        }
        // A filter's refusal, such as a rate limit, must leave the key free, which is possible only before the mark.
        if (!request_.has_passed_filters() && watch_->marker().attempt().needs_mark()) {
            watch_->marker().note_error();
        }
        original_ = response;
        const BasicContext context = watch_->with_context([](const BasicContext& own) { return own; });
        const auto body = is_stream(*response) ? own_commits::Body::streamed : own_commits::Body::whole;
        return exchange_->handled(response_of(*response), context, body);
    }

    void perform(protocol::Respond respond) {
        if (std::exchange(has_responded_, true)) {  // the key was closed in the background
            return;
        }
        const bool is_original = is_made_from(respond.response, original_);
        const bool has_succeeded = is_original && respond.response.status < drogon::k400BadRequest;
        const auto response =
            is_original && is_stream(*original_)
                ? original_
                : response_for_drogon(std::move(respond.response), is_original ? original_.get() : nullptr);
        if (watch_) {
            BasicContext context = watch_->end(has_succeeded);
            exchange_->finish(context);
        }
        request_.send(response);
        if (exchange_->is_unsettled()) {
            resume([this] { return exchange_->resume(); });
        }
    }

    trantor::EventLoop& loop_ = *drogon::app().getLoop();
    const std::shared_ptr<own_commits::Exchange> exchange_;
    const orm::DbClientPtr pool_;
    HeldRequest request_;
    SpareConnections& spares_;
    const std::chrono::milliseconds limit_;

    std::shared_ptr<Watch> watch_;
    drogon::HttpResponsePtr original_;  ///< the response of the handler
    bool has_responded_ = false;
};

}  // namespace idempotency::on_drogon
