// Runs an exchange on a blocking driver: carries out each instruction, and reports the result back to the exchange.
#include "idempotency/blocking.hpp"

#include <future>
#include <memory>
#include <thread>
#include <utility>

namespace idempotency::protocol {
namespace {

struct Perform {
    Exchange& exchange;
    BlockingDriver& driver;

    Next operator()(Wait wait) const {
        const auto turn = std::make_shared<std::promise<void>>();
        const std::future<void> has_come = turn->get_future();
        exchange.on_turn([turn] { turn->set_value(); });
        has_come.wait_until(wait.until);
        return exchange.done();
    }
    Next operator()(Begin begin) const {
        driver.end();
        std::this_thread::sleep_for(begin.pause);
        driver.begin();
        return exchange.done();
    }
    Next operator()(Command command) const {
        driver.command(std::move(command));
        return exchange.done();
    }
    Next operator()(Query query) const { return exchange.done(driver.query(std::move(query))); }
    Next operator()(Commit) const {
        driver.commit();
        return exchange.done();
    }
    Next operator()(Handle handle) const {
        if (!handle.in_transaction) {
            driver.end();
        }
        return driver.handle(handle);
    }
    Next operator()(Respond end) const { return end; }
};

}  // namespace

Respond run(Exchange& exchange, Next next, BlockingDriver& driver) {
    while (!std::holds_alternative<Respond>(next)) {
        try {
            next = std::visit(Perform{exchange, driver}, std::move(next));
        } catch (...) {
            driver.end();
            next = exchange.failed(std::current_exception());
        }
    }
    driver.end();
    return std::get<Respond>(std::move(next));
}

}  // namespace idempotency::protocol
