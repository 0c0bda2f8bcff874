// The state of an exchange with own commits. exchange.cpp has its way to a response, and failure.cpp the way after an error.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "call.hpp"
#include "idempotency/own_commits.hpp"
#include "store.hpp"

namespace idempotency::own_commits {

class Exchange::Machine {
public:
    Machine(const protocol::Service& service, Operation operation, std::shared_ptr<const http::Request> request)
        : operation_(std::move(operation)), call_(service, protocol::borrowed(operation_), std::move(request)) {}

    void mark_first() noexcept { call_.marks_first = true; }
    Next start(const std::variant<Actor, Problem>& sender);
    Next done(Values row);
    Next handled(http::Response response, const BasicContext& context, Body body);
    Next failed(const std::exception_ptr& exception);
    void finish(BasicContext& context) const;
    Next resume();

    [[nodiscard]] bool is_unsettled() const noexcept { return is_unsettled_; }
    [[nodiscard]] BasicContext context() const { return call_.context(1); }

private:
    enum class Phase { claiming, marking, handling, closing };

    /// The fate of the handler's hooks.
    enum class Hooks {
        dropped,
        due,
        in_doubt,  ///< the key was not closed, and a retry may run them
    };

    /// Says which function takes the result of `next`.
    using Then = Next (Machine::*)();
    Next then(Next next, Then function);

    // In the order in which a request passes them.
    Next open();
    Next found_schema();
    Next found_settings();
    Next opened();
    Next claimed(const std::string& claim);
    Next mark();
    Next marked_first();
    Next handle();
    Next close();
    Next marked();
    Next closed();
    Next refuse(http::Response response);
    Next respond(http::Response response);
    void warn_of_unseen_effect() const;
    void warn_of_stored_error() const;

    Next open_failed(const std::string& sqlstate, const std::exception_ptr& exception);
    Next mark_failed(const std::string& sqlstate, const std::exception_ptr& exception);
    Next handler_failed(const std::exception_ptr& exception);
    Next close_failed(const std::string& sqlstate, const std::exception_ptr& exception);
    [[nodiscard]] bool can_help(std::string_view sqlstate) const;
    [[nodiscard]] bool may_try_again() const;
    [[nodiscard]] bool is_past_deadline() const;
    Next try_again(const std::string& sqlstate, Then function);

    /// The end of the handler.
    struct Outcome {
        http::Response response;
        bool is_secret = false;
        bool has_hooks = false;   ///< that are due if the response stands
        bool is_storable = true;  ///< else the server gets only the status
        bool has_run = true;      ///< else the key becomes free, even if it has a mark
    };

    const Operation operation_;  ///< a copy, since the exchange can outlive its request
    protocol::Call call_;
    Phase phase_ = Phase::claiming;
    Then then_ = nullptr;
    Values row_;  ///< the result of the last Query
    std::shared_ptr<const store::Installation> installation_;
    Clock::time_point started_at_ = Clock::now();
    int tries_ = 1;  ///< of this phase
    int waits_ = 0;  ///< for another attempt with this key
    bool has_added_principal_ = false;

    std::string claim_;
    Clock::duration takeover_time_{};
    std::shared_ptr<Attempt> attempt_;
    Outcome outcome_;
    Hooks hooks_ = Hooks::dropped;
    bool is_replaced_ = false;  ///< a retry has taken the key over, so there is nothing to mark

    bool is_unsettled_ = false;                             ///< this attempt may hold the key
    std::optional<Clock::time_point> in_background_until_;  ///< after resume()
};

}  // namespace idempotency::own_commits
