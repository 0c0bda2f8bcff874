// The protocol on libpqxx 6.4, 7 and 8, with your own pool, for any server that runs a handler in one thread. See docs/libpqxx.md.
// Link idempotency::protocol, libpqxx and libpq.
#pragma once

#include <algorithm>
#include <exception>
#include <functional>
#include <memory>
#include <optional>
#include <pqxx/pqxx>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "detail/libpqxx_work.hpp"
#include "idempotency/blocking.hpp"
#include "idempotency/own_commits_blocking.hpp"

namespace idempotency::libpqxx {

/// The context of one run of a handler. Database::context returns it.
class Context : public BasicContext {
public:
    /// Does the work of a step in a Work, and returns JSON.
    using Step = std::function<std::string()>;

    /// Whether the request has a key that counts. Else the handler's transactions are real ones.
    [[nodiscard]] bool is_keyed() const noexcept { return is_keyed_; }

    /// Whether the request has a key, and its operation has atomic = false.
    [[nodiscard]] bool has_own_commits() const noexcept { return marker_ != nullptr; }

    /// Call it before an effect that the driver cannot see, such as a call to a bank. From then on no retry runs the handler again,
    /// unless the status is a temporary one. It does nothing without own commits. Any thread can call it.
    /// @throws Error if the key cannot be marked, with IK008 if a retry has taken it over. Then the effect must not happen.
    void mark_effect() const {
        if (marker_) {
            marker_->mark_first();
        }
    }

    /// For the adapter of a server: the handler returns no body, since the server streams it later. Retries learn only the status.
    /// @throws ProgramError for a keyed request in one transaction
    void mark_streamed_response() {
        if (is_keyed_ && !marker_) {
            throw ProgramError("a streamed response cannot be stored. Use set_content, or set atomic = false.");
        }
        body_ = own_commits::Body::streamed;
    }

    /// As BasicContext::on_commit. If a Work is open, the function is called only if that one commits.
    void on_commit(std::function<void()> call) {
        const detail::Scope* const scope = detail::find_scope();
        if (scope == nullptr) {  // a hook adds a hook
            BasicContext::on_commit(std::move(call));
            return;
        }
        const auto& fates = scope->fates;
        const auto is_open = [](const auto& fate) { return *fate == detail::Fate::open; };
        BasicContext::on_commit([fate = *std::find_if(fates.rbegin(), fates.rend(), is_open), call = std::move(call)] {
            if (*fate == detail::Fate::committed) {
                call();
            }
        });
    }

    /// Runs a function once for this key, and commits its work with its result. A retry gets that result. It needs Operation::in_steps.
    /// @throws what the function throws, and Error for an error of the database
    std::string step(std::string_view name, const Step& run) const {
        if (!operation().in_steps) {
            throw ProgramError("context.step() needs an operation in steps: set Operation::in_steps.");
        }
        return run_step_(name, run);
    }

private:
    friend class Database;
    using RunStep = std::function<std::string(std::string_view, const Step&)>;

    Context(BasicContext basic, bool is_keyed, RunStep run_step)
        : BasicContext(std::move(basic)), is_keyed_(is_keyed), run_step_(std::move(run_step)) {}

    Context(BasicContext basic, std::shared_ptr<const detail::Marker> marker)
        : BasicContext(std::move(basic)), is_keyed_(true), marker_(std::move(marker)) {}

    bool is_keyed_;
    RunStep run_step_;
    std::shared_ptr<const detail::Marker> marker_;
    own_commits::Body body_ = own_commits::Body::whole;
};

struct Options {
    protocol::Options protocol = {};  ///< its deadline prevents new attempts, but cancels no statement
    /// SET LOCAL of these ends with its Work. Add your own, such as "app.tenant". Any other one lasts until the request ends.
    std::vector<std::string> local_settings = {"role", "search_path", "statement_timeout", "lock_timeout", "TimeZone"};
};

/// Your pool, and the requests that run on it. Threads can share it. Its last copy has to end before the pool: it waits for keys with own
/// commits that are still being closed, after the database was gone.
class Database {
public:
    using Handler = std::function<http::Response()>;

    /// @param borrow takes a connection from your pool. It returns a smart pointer or a guard whose `*` is a pqxx::connection, and which
    /// gives that back in its destructor. For a 503, it throws pqxx::broken_connection or Error("08001", ...).
    template <std::invocable Borrow>
    explicit Database(Borrow borrow, Options options = {})
        : borrow_([borrow = std::move(borrow)] {
              const std::shared_ptr<decltype(borrow())> loan(new auto(borrow()));  // a guard may not be movable
              return std::shared_ptr<pqxx::connection>(loan, &**loan);
          }),
          service_(in_binary_format(options.protocol)) {
        state_->local_settings = std::make_shared<detail::LocalSettings>(std::move(options.local_settings));
    }

    /// In the thread of a keyed request in one transaction, its connection. Anywhere else, one from your pool.
    /// @throws what your pool throws, and ProgramError while a Work of a keyed request is open
    [[nodiscard]] std::shared_ptr<pqxx::connection> borrow() const {
        if (detail::current_scope == nullptr && state_->threads.scope_of_this_thread() != nullptr) {
            detail::threads_of_last_borrow = std::shared_ptr<detail::RequestThreads>(state_, &state_->threads);
        }
        const detail::Scope* const scope = detail::find_scope();
        if (scope != nullptr && scope->marker && scope->marker->attempt().needs_mark()) {
            return detail::watched_loan(borrow_(), scope->marker);
        }
        if (scope == nullptr || scope->database != this || !scope->session) {
            return borrow_();
        }
        scope->session->require_no_work();
        return scope->session->loan();
    }

    /// The context of the handler that runs in this thread.
    /// @throws ProgramError if there is none
    [[nodiscard]] static Context& context() {
        const detail::Scope* const scope = detail::find_scope();
        if (scope == nullptr) {
            throw ProgramError(
                "only the handler of a protected route has a context. If a plugin asks for it, link the program with"
                " -rdynamic.");
        }
        return *scope->context;
    }

    /// Runs the handler for a new key, and returns the stored response for a retry. In one transaction, it runs the handler again after
    /// a conflict or a lost connection.
    /// Without a key it calls the handler once, and sends no statement.
    /// @param operation a redirect is a success, even without Operation::redirects
    /// @param sender the result of your authentication
    /// @throws the exception of the handler, for a request without a key. With a key, that becomes a 500 or a 503.
    [[nodiscard]] http::Response handle(const Operation& operation, const std::variant<Actor, Problem>& sender,
                                        const http::Request& request, const Handler& handler) const;

private:
    class Driver;
    class OwnCommitsDriver;

    struct State {
        std::shared_ptr<const detail::LocalSettings> local_settings;
        std::shared_ptr<detail::KnownChecks> checks = std::make_shared<detail::KnownChecks>();
        detail::RequestThreads threads;
        std::shared_ptr<detail::SpareConnection> spare = std::make_shared<detail::SpareConnection>();
        own_commits::Background background;
    };

    static protocol::Options in_binary_format(protocol::Options options) {
        options.is_binary = true;
        options.commits_with_query = true;
        return options;
    }

    std::function<std::shared_ptr<pqxx::connection>()> borrow_;
    std::shared_ptr<State> state_ = std::make_shared<State>();
    protocol::Service service_;
};

/// The transactions of one request, or of one step. It has no rules, and does what an exchange says.
class Database::Driver final : public protocol::BlockingDriver {
public:
    Driver(const Database& database, protocol::Exchange& exchange, std::optional<Context>& context, Handler code,
           bool is_step)
        : database_(database), exchange_(exchange), context_(context), code_(std::move(code)), is_step_(is_step) {}

    protocol::Respond run(protocol::Next next) {
        const detail::InScope outside(nullptr);  // for the pool, and for hooks
        protocol::Respond respond = protocol::run(exchange_, std::move(next), *this);
        if (context_) {
            exchange_.finish(*context_);
        }
        if (exception_without_key_) {
            std::rethrow_exception(exception_without_key_);
        }
        return response_without_key_ ? protocol::Respond{*std::move(response_without_key_)} : respond;
    }

private:
    void begin() override {
        if (!exchange_.is_keyed()) {
            return;
        }
        try {
            session_ = std::make_shared<detail::Session>(database_.borrow_(), database_.state_->checks,
                                                         database_.state_->local_settings);
        } catch (const pqxx::broken_connection& error) {
            throw Error("08001", error.what());
        }
        session_->begin();
    }

    void end() noexcept override {
        if (session_) {
            std::exchange(session_, nullptr)->end();
        }
    }

    void command(protocol::Command command) override { session_->command(std::move(command)); }

    protocol::Values query(protocol::Query query) override { return session_->query(std::move(query)); }

    void commit() override {
        if (session_) {
            session_->commit();
        }
    }

    protocol::Next handle(protocol::Handle handle) override {
        if (!is_step_) {
            context_.emplace(Context(exchange_.context(), exchange_.is_keyed(), std::bind_front(&Driver::step, this)));
        }
        const auto fate = std::make_shared<detail::Fate>(detail::Fate::open);
        detail::Scope scope{&database_, &*context_, session_, !handle.in_transaction, {fate}};
        const detail::InScope inside(&scope);
        if (!exchange_.is_keyed()) {
            *fate = run_without_key();
            // The handler has ended its transactions itself, so the exchange has nothing to roll back or to try again.
            return exchange_.handled({204, {}, {}}, *context_);
        }
        http::Response response = session_ ? run_in_session() : code_();
        *fate = detail::Fate::committed;  // if the exchange commits
        protocol::Seen seen = session_ ? session_->leave_handler() : protocol::Seen{};
        if (session_ && seen.failure.empty() && response.status < 400) {  // else the rollback ends them
            session_->end_settings();
        }
        return exchange_.handled(std::move(response), *context_, std::move(seen));
    }

    detail::Fate run_without_key() {
        try {
            response_without_key_ = code_();
            return response_without_key_->status < 400 ? detail::Fate::committed : detail::Fate::rolled_back;
        } catch (...) {
            exception_without_key_ = std::current_exception();
            return detail::Fate::rolled_back;
        }
    }

    http::Response run_in_session() {
        session_->enter_handler();
        try {
            return code_();
        } catch (...) {
            session_->throw_for(std::current_exception());
        }
    }

    std::string step(std::string_view name, const Context::Step& code) {
        protocol::Exchange step = exchange_.step(name, *context_);
        const auto as_handler = [&code] { return http::Response{200, {}, code()}; };
        return step.result(Driver(database_, step, context_, as_handler, true).run(step.start(step.actor())));
    }

    const Database& database_;
    protocol::Exchange& exchange_;
    std::optional<Context>& context_;  ///< of the last run of the handler
    Handler code_;
    bool is_step_;
    std::shared_ptr<detail::Session> session_;
    std::optional<http::Response> response_without_key_;
    std::exception_ptr exception_without_key_;
};

/// One keyed request with own commits. It has no rules, and does what an exchange says.
class Database::OwnCommitsDriver {
public:
    OwnCommitsDriver(const Database& database, own_commits::Exchange exchange, const Handler& handler)
        : database_(database), exchange_(std::move(exchange)), handler_(handler) {}

    http::Response run(own_commits::Next next) && {
        const detail::InScope outside(nullptr);  // for the pool, and for hooks
        protocol::Respond respond =
            own_commits::run(exchange_, std::move(next), std::bind_front(&OwnCommitsDriver::query, this),
                             std::bind_front(&OwnCommitsDriver::handle, this));
        if (context_) {
            exchange_.finish(*context_);
        }
        const auto query_later = [borrow = database_.borrow_](const protocol::Query& statement) {
            return run_on(*borrow_idle(borrow), statement);
        };
        database_.state_->background.settle(std::move(exchange_), query_later);
        return std::move(respond.response);
    }

private:
    static std::shared_ptr<pqxx::connection> borrow_idle(const decltype(borrow_)& borrow) {
        try {
            std::shared_ptr<pqxx::connection> loan = borrow();
            detail::require_idle(detail::raw_of(detail::opened(*loan)));
            return loan;
        } catch (const pqxx::broken_connection& error) {
            throw Error("08001", error.what());
        }
    }

    static protocol::Values run_on(pqxx::connection& connection, const protocol::Query& statement) {
        return detail::first_row(detail::execute(detail::raw_of(connection), statement));
    }

    protocol::Values query(const protocol::Query& statement) {
        const std::shared_ptr<pqxx::connection> loan = borrow_idle(database_.borrow_);
        protocol::Values row = run_on(*loan, statement);
        if (!context_) {  // the last statement before the handler is the claim
            conninfo_ = detail::conninfo_of(detail::raw_of(*loan));
        }
        return row;
    }

    own_commits::Next handle(const own_commits::Handle& order) {
        const auto marker = std::make_shared<detail::Marker>(order.attempt, database_.state_->spare, conninfo_);
        context_.emplace(Context(exchange_.context(), marker));
        const auto fate = std::make_shared<detail::Fate>(detail::Fate::open);
        detail::Scope scope{.database = &database_,
                            .context = &*context_,
                            .session = nullptr,
                            .is_between_steps = false,
                            .fates = {fate},
                            .marker = marker};
        const detail::InScope inside(&scope);
        http::Response response = handler_();
        *fate = detail::Fate::committed;  // if the exchange runs the hooks
        return exchange_.handled(std::move(response), *context_, context_->body_);
    }

    const Database& database_;
    own_commits::Exchange exchange_;
    const Handler& handler_;
    std::string conninfo_;
    std::optional<Context> context_;
};

inline http::Response Database::handle(const Operation& operation, const std::variant<Actor, Problem>& sender,
                                       const http::Request& request, const Handler& handler) const {
    Operation adapted = operation;
    adapted.redirects = true;  // else a client would get the redirect, and the write would be rolled back
    const detail::RequestThreads::Entry entry(state_->threads);
    if (!service_.is_atomic(operation)) {
        own_commits::Exchange exchange(service_, operation, request);
        own_commits::Next next = exchange.start(sender);
        if (!std::holds_alternative<own_commits::Handle>(next)) {
            return OwnCommitsDriver(*this, std::move(exchange), handler).run(std::move(next));
        }
        adapted.atomic = true;  // it has no key, and Driver leaves such a request alone
    }
    protocol::Exchange exchange(service_, adapted, request);
    protocol::Next next = operation.statement.empty()
                              ? exchange.start(sender)
                              : exchange.failed(std::make_exception_ptr(ProgramError(
                                    "Operation::statement needs the Stage. With libpqxx, write a handler.")));
    std::optional<Context> context;
    return Driver(*this, exchange, context, handler, false).run(std::move(next)).response;
}

}  // namespace idempotency::libpqxx
