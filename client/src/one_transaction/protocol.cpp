// The public functions of protocol::Exchange. They call its state machine in exchange.cpp, and pass any exception to
// failed(). They also run the hooks after a commit, and make the exchange of each step.
#include "idempotency/protocol.hpp"

#include <utility>

#include "core/final_status.hpp"
#include "exchange.hpp"
#include "http/problem_reader.hpp"

namespace idempotency::protocol {
namespace {

template <typename Transition>
Next or_failed(Exchange& exchange, Transition transition) {
    try {
        return transition();
    } catch (...) {
        return exchange.failed(std::current_exception());
    }
}

}  // namespace

Exchange::Exchange(const Service& service, const Operation& operation, const http::Request& request)
    : Exchange(std::make_unique<StateMachine>(service, borrowed(operation), borrowed(request))) {}

Exchange::Exchange(const Service& service, const Operation& operation, http::Request&& request)
    : Exchange(std::make_unique<StateMachine>(service, borrowed(operation), owned(std::move(request)))) {}

Exchange::Exchange(const Service& service, Operation&& operation, const http::Request& request)
    : Exchange(std::make_unique<StateMachine>(service, owned(std::move(operation)), borrowed(request))) {}

Exchange::Exchange(const Service& service, Operation&& operation, http::Request&& request)
    : Exchange(std::make_unique<StateMachine>(service, owned(std::move(operation)), owned(std::move(request)))) {}

Exchange::Exchange(std::unique_ptr<StateMachine> machine) : machine_(std::move(machine)) {}
Exchange::Exchange(Exchange&&) noexcept = default;
Exchange::~Exchange() = default;

Next Exchange::start(const std::variant<Actor, Problem>& sender) {
    return or_failed(*this, [&] { return machine_->start(sender); });
}

Next Exchange::done(Values row) {
    return or_failed(*this, [&] { return machine_->done(std::move(row)); });
}

Next Exchange::handled(http::Response response, const BasicContext& context, Seen seen) {
    return or_failed(*this, [&] { return machine_->handled(std::move(response), context, std::move(seen)); });
}

Next Exchange::failed(std::exception_ptr exception) { return machine_->failed(std::move(exception)); }

void Exchange::note_failure_time(Clock::time_point time) noexcept { machine_->failed_at = time; }

void Exchange::note_handler_not_started() noexcept { machine_->has_run_existing_handler = false; }

void Exchange::finish(BasicContext& context, const std::function<void()>& after_each) {
    const StateMachine::Request& request = *machine_->request;
    std::vector<std::function<void()>>& hooks = context.calls_;
    const std::size_t first = machine_->step ? machine_->step->hooks_before : 0;
    if (machine_->is_in_doubt && hooks.size() > first) {
        request.report(Event::Kind::failed, 0, "on_commit: not called, because the reply to COMMIT was lost");
    }
    if (machine_->has_committed) {
        request.run_hooks(context, first, after_each);
    }
    hooks.resize(first);
}

void Exchange::on_turn(std::function<void()> wake) { machine_->place.value().on_turn(std::move(wake)); }

Exchange Exchange::step(std::string_view name, BasicContext& context) {
    Steps& steps = machine_->request->steps;
    steps.admit(name);
    return Exchange(std::make_unique<StateMachine>(
        machine_->request, StateMachine::Step{std::string(name), context.calls_, context.calls_.size(), steps.count(),
                                              machine_->request->running_step}));
}

std::string Exchange::result(Respond end) {
    const StateMachine::Step& own = machine_->step.value();
    if (own.error) {
        std::rethrow_exception(own.error);
    }
    machine_->request->steps.add_done(own.name);
    if (!is_success(end.response.status)) {
        machine_->request->steps.add_stored_problem(end.response.status);
        throw problem_in(std::move(end.response));
    }
    return std::move(end.response.body);
}

BasicContext Exchange::context() const {
    const StateMachine::Request& request = *machine_->request;
    // A handler in steps runs only once, because new attempts repeat only a step or the final transaction.
    const int attempt = request.operation.in_steps ? 1 : machine_->attempt;
    return request.context(attempt);
}

const Actor& Exchange::actor() const noexcept { return machine_->request->actor; }
bool Exchange::is_keyed() const noexcept { return machine_->request->key.has_value(); }
Clock::time_point Exchange::deadline() const noexcept { return machine_->deadline; }

}  // namespace idempotency::protocol
