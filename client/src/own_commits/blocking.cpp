// Runs an own_commits::Exchange on a blocking driver, and closes keys in the background after an outage.
#include "idempotency/own_commits_blocking.hpp"

#include <cstdio>
#include <system_error>
#include <thread>
#include <utility>

namespace idempotency::own_commits {
namespace {

struct Perform {
    Exchange& exchange;
    const RunQuery& run_query;
    const RunHandler& run_handler;

    Next operator()(Pause pause) const {
        std::this_thread::sleep_for(pause.duration);
        return exchange.done();
    }
    Next operator()(const Query& query) const { return exchange.done(run_query(query)); }
    Next operator()(const Handle& handle) const { return run_handler(handle); }
    Next operator()(Respond end) const { return end; }
};

bool has_ended(const std::future<void>& task) {
    return task.wait_for(std::chrono::seconds(0)) == std::future_status::ready;
}

}  // namespace

Respond run(Exchange& exchange, Next next, const RunQuery& run_query, const RunHandler& run_handler) {
    while (!std::holds_alternative<Respond>(next)) {
        try {
            next = std::visit(Perform{exchange, run_query, run_handler}, std::move(next));
        } catch (...) {
            next = exchange.failed(std::current_exception());
        }
    }
    return std::get<Respond>(std::move(next));
}

void Background::settle(Exchange exchange, const RunQuery& run_query) {
    if (!exchange.is_unsettled()) {
        return;
    }
    auto task = [own = std::move(exchange), run_query]() mutable { (void)run(own, own.resume(), run_query, {}); };
    const std::scoped_lock lock(mutex_);
    tasks_.remove_if(has_ended);
    try {
        // Keep the future, because destroying it would block this request until the thread ends.
        tasks_.push_back(std::async(std::launch::async, std::move(task)));
    } catch (const std::system_error&) {  // the client still has to get its response
        std::fputs("idempotency: a key stays in progress, because no thread could be started to close it\n", stderr);
    }
}

}  // namespace idempotency::own_commits
