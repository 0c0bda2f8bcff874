// The driver for requests in one transaction. It does what an exchange says, with callbacks, so no thread waits in it.
// It runs in Drogon's main loop, so a request can commit while a handler blocks the loop of its HTTP connection.
#pragma once

#include <drogon/HttpAppFramework.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <exception>
#include <functional>
#include <memory>
#include <utility>
#include <variant>

#include "blocked_loops.hpp"
#include "loan.hpp"
#include "queue.hpp"
#include "request.hpp"
#include "idempotency/protocol.hpp"

namespace idempotency::on_drogon {

class Driver : public std::enable_shared_from_this<Driver> {
public:
    Driver(std::shared_ptr<protocol::Exchange> exchange, orm::DbClientPtr pool, HeldRequest request)
        : exchange_(std::move(exchange)), pool_(std::move(pool)), request_(std::move(request)) {}

    /// @param first the result of Exchange::start
    void start(protocol::Next first) {
        loop_.queueInLoop([self = shared_from_this(), next = std::move(first)]() mutable {
            if (const auto deadline = self->exchange_->deadline(); deadline != protocol::Clock::time_point::max()) {
                self->deadline_ = self->after(seconds_until(deadline), [own = self.get()] { own->reach_deadline(); });
            }
            self->go([&next] { return std::move(next); });
        });
    }

private:
    using Transition = std::function<protocol::Next()>;
    using Resume = std::function<void(Transition)>;

    static double seconds_until(protocol::Clock::time_point time) {
        return std::max(0.0, std::chrono::duration<double>(time - protocol::Clock::now()).count());
    }

    // NOLINTNEXTLINE(misc-no-recursion): after failures, the exchange ends with a response
    void go(const Transition& transition) {
        ++turn_;
        if (const auto time = link_ ? link_->error_time() : std::nullopt) {
            exchange_->note_failure_time(*time);
        }
        try {
            std::visit([this](auto next) { perform(std::move(next)); }, transition());
        } catch (...) {
            go([this, exception = std::current_exception()] { return exchange_->failed(exception); });
        }
    }

    /// Returns a function that any thread can call to continue in the main loop. That function does nothing if another
    /// transition has happened first.
    Resume resumer() {
        return [self = shared_from_this(), turn = turn_](Transition transition) {
            self->loop_.queueInLoop([self, turn, next = std::move(transition)] {
                if (self->turn_ == turn) {
                    self->go(next);
                }
            });
        };
    }

    /// Starts a timer that does not own the request, because Trantor keeps a cancelled timer until it is due.
    trantor::TimerId after(double seconds, std::function<void()> function) {
        return loop_.runAfter(seconds, [weak = weak_from_this(), call = std::move(function)] {
            if (const auto self = weak.lock()) {
                call();
            }
        });
    }

    void reach_deadline() {
        go([this]() -> protocol::Next {
            throw Error(is_committing_ ? "08007" : Link::timed_out, "the deadline was reached");
        });
    }

    void perform(protocol::Wait wait) {
        const Transition done = [this] { return exchange_->done(); };
        pause_ = after(seconds_until(wait.until), [this, done] { go(done); });
        exchange_->on_turn([resume = resumer(), done] { resume(done); });
    }

    void perform(protocol::Begin begin) {
        end_transaction();
        if (begin.pause.count() == 0) {
            return borrow();
        }
        pause_ = loop_.runAfter(begin.pause, [self = shared_from_this()] { self->borrow(); });
    }

    void borrow() {
        begin_in_turn(pool_, [self = shared_from_this(), turn = turn_](const TransactionPtr& transaction) {
            const auto link = transaction ? Link::of(transaction) : nullptr;
            self->loop_.queueInLoop([self, turn, link] { self->borrowed(turn, link); });
        });
    }

    void borrowed(int turn, const std::shared_ptr<Link>& link) {
        if (turn != turn_) {
            return end(link);
        }
        if (link && BlockedLoops::has(request_.loop())) {  // that loop may be waiting for this very connection
            end(link);
            return BlockedLoops::when_free(request_.loop(), [self = shared_from_this(), turn] {
                if (self->turn_ == turn) {
                    self->borrow();
                }
            });
        }
        link_ = link;
        go([this] { return link_ ? exchange_->done() : throw Error("08001", "the DbClient has no free connection"); });
    }

    void perform(protocol::Command command) {
        perform(protocol::Query{std::move(command.sql), std::move(command.values)});
    }

    void perform(protocol::Query query) {
        Statement statement = statement_of(std::move(query));
        statement.on_rows = [this, resume = resumer()](const orm::Result& rows) {
            resume([this, row = first_row(rows)] { return exchange_->done(row); });
        };
        statement.on_error = [resume = resumer(), link = link_](const std::exception_ptr&) {
            resume([error = link->failure().value()]() -> protocol::Next { throw error; });
        };
        link_->loop().queueInLoop([link = link_, own = std::move(statement)]() mutable { link->run(std::move(own)); });
    }

    void perform(protocol::Commit) {
        is_committing_ = true;
        const auto then = [this, resume = resumer(), link = link_](const std::exception_ptr& error) {
            if (!error) {
                return resume([this] {
                    end_transaction();
                    return exchange_->done();
                });
            }
            const Error& failure = link->failure().value();
            const bool is_in_doubt = failure.sqlstate() != Link::unknown_error;
            resume([own = is_in_doubt ? Error("08007", failure.what()) : failure]() -> protocol::Next { throw own; });
        };
        link_->loop().queueInLoop([link = link_, then] { link->commit(then); });
    }

    void perform(protocol::Handle) {
        if (loan_) {
            loan_->end(false);
        }
        loan_ =
            std::make_shared<Loan>(pool_, link_, exchange_, [this, resume = resumer()](const Loan::Outcome& outcome) {
                resume([this, outcome] { return handled(outcome); });
            });
        request_.loop().queueInLoop([self = shared_from_this(), loan = loan_, is_decided = give_way_if_blocked()] {
            if (is_decided->exchange(true)) {
                return;
            }
            self->request_.run_handler(loan, [loan](const auto& response) { loan->respond(response); });
        });
    }

    /// Gives up this attempt and its connection if the handler has not started after two seconds, because another
    /// handler may be blocking the request's loop while it waits for our connection.
    /// @return a flag that both the timer and the handler's start set. Only the first of the two goes on.
    std::shared_ptr<std::atomic<bool>> give_way_if_blocked() {
        constexpr double seconds = 2;
        const auto is_decided = std::make_shared<std::atomic<bool>>(false);
        pause_ = after(seconds, [this, is_decided] {
            if (!is_decided->exchange(true)) {
                BlockedLoops::add(request_.loop());
                exchange_->note_handler_not_started();
                go([]() -> protocol::Next { throw Error("55P03", "the event loop of the request is blocked"); });
            }
        });
        return is_decided;
    }

    protocol::Next handled(const Loan::Outcome& outcome) {
        if (const auto* const refusal = std::get_if<ProgramError>(&outcome.seen)) {
            throw *refusal;
        }
        protocol::Seen seen = std::get<protocol::Seen>(outcome.seen);
        seen.may_be_temporary |= !request_.has_passed_filters();  // a filter, such as a rate limit, has responded
        if (seen.failure == Link::unknown_error && status_of(*outcome.response) < drogon::k400BadRequest) {
            throw ProgramError(
                "the handler succeeded after a failed statement, but Drogon had rolled back. Use ON CONFLICT, or check"
                " first. Or set atomic = false.");
        }
        if (is_stream(*outcome.response)) {
            throw ProgramError("a file or a stream cannot be stored as a response. Use setBody(), or atomic = false.");
        }
        original_ = outcome.response;
        const BasicContext context = loan_->with_context([](const BasicContext& own) { return own; });
        return exchange_->handled(response_of(*original_), context, std::move(seen));
    }

    void perform(protocol::Respond respond) {
        end_transaction();
        loop_.invalidateTimer(deadline_);
        const int status = respond.response.status;
        const bool is_original = is_made_from(respond.response, original_);
        const auto response = response_for_drogon(std::move(respond.response), is_original ? original_.get() : nullptr);
        if (loan_) {
            BasicContext context = loan_->end(is_original && status < drogon::k400BadRequest);
            exchange_->finish(context);
        }
        request_.send(response);
    }

    void end_transaction() {
        is_committing_ = false;
        loop_.invalidateTimer(std::exchange(pause_, trantor::InvalidTimerId));
        end(std::exchange(link_, nullptr));
    }

    static void end(const std::shared_ptr<Link>& link) {
        if (link) {
            link->loop().queueInLoop([link] { link->end(); });
        }
    }

    trantor::EventLoop& loop_ = *drogon::app().getLoop();
    const std::shared_ptr<protocol::Exchange> exchange_;
    const orm::DbClientPtr pool_;
    HeldRequest request_;

    int turn_ = 0;  ///< counts the transitions
    trantor::TimerId deadline_ = trantor::InvalidTimerId;
    trantor::TimerId pause_ = trantor::InvalidTimerId;
    std::shared_ptr<Link> link_;
    bool is_committing_ = false;
    std::shared_ptr<Loan> loan_;
    drogon::HttpResponsePtr original_;  ///< the response of the handler
};

}  // namespace idempotency::on_drogon
