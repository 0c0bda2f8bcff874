// The protocol on libpqxx 6.4, 7 and 8, with your own pool, for any server that runs a handler in one thread. See docs/libpqxx.md.
// Link idempotency::protocol, libpqxx and libpq.
#pragma once

#include <algorithm>
#include <concepts>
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

#if PQXX_VERSION_MAJOR > 8 || PQXX_VERSION_MAJOR * 100 + PQXX_VERSION_MINOR < 604
#error "pg_idempotency needs libpqxx 6.4, 7 or 8. Build with one of these versions."
#else

#include "detail/libpqxx_pool.hpp"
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

    /// As BasicContext::on_commit. If a Work or a subtransaction is open, the function is called only if that one commits.
    /// With libpqxx 6, a subtransaction begins with its first statement, so add its hooks after that. If you send
    /// savepoints as SQL, hooks assume that RELEASE and ROLLBACK TO each end the innermost one.
    ///
    /// With own commits, hooks run if the status is below 400. If the database is gone by then, they run only if the
    /// key has a mark. Without a key, a hook outside of a Work runs if the status is below 400.
    void on_commit(std::function<void()> call) {
        const detail::Scope* const scope = detail::find_scope();
        if (scope == nullptr) {  // a hook adds a hook
            BasicContext::on_commit(std::move(call));
            return;
        }
        const auto fate =
            *std::find_if(scope->fates.rbegin(), scope->fates.rend(), std::mem_fn(&detail::Fate::is_open));
        BasicContext::on_commit([fate, hook = fate->add_hook(), call = std::move(call)] {
            if (fate->keeps(hook)) {
                call();
            }
        });
    }

    /// Runs a function once for this key, and commits its work with its result. A retry gets that result. It needs Operation::in_steps.
    /// Such a handler can open a Work only in its steps.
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
///
/// **A keyed request in one transaction** can commit, abort or drop several Work objects one after the other, catch
/// their errors, and use pqxx::subtransaction and the streams of libpqxx.
/// - Work::commit checks deferred constraints, and throws the usual exception of libpqxx. If the database has a
///   deferrable constraint, it needs version 1.4. Otherwise a keyed request gets a 500 before its handler runs.
/// - An advisory lock that you hold during Work::commit is held until the request commits, even if you release it.
/// - Keep a request below about 60 committed Work objects that write. PostgreSQL caches 64 subtransactions per session,
///   and above that all other sessions read more slowly until the request ends.
/// - With libpqxx 6, automatic reconnection is off during the request, and on after it.
///
/// **Costs**, besides the round trips in docs/libpqxx.md:
/// - A Work that changes one of Options::local_settings or holds an advisory lock adds one round trip. A success after
///   a pqxx::nontransaction adds one, or up to three if that has changed the role.
/// - A libpq before version 14 has no pipelines, so a new key takes 9 round trips instead of 4.
/// - From the second keyed request on a connection, our statements stay prepared. Preparing takes one round trip each.
///   Behind a pooler such as PgBouncer, or after DISCARD ALL, nothing is prepared, and the server needs more time.
/// - Each Work::commit reads pg_locks, which takes longer with many sessions or locks. The Stage sees your SQL, and
///   reads pg_locks only for a handler that uses advisory locks.
///
/// **Your data layer can be a shared library**, even with hidden visibility. If you load it with dlopen, link your
/// program with -rdynamic. Without that flag, or if a version script hides our variables, that library has to call
/// borrow() before it opens a Work or asks for the context. Otherwise a keyed request gets a 500.
class Database {
public:
    using Handler = std::function<http::Response()>;

    /// Takes a function that lends a connection to one thread. It must replace a connection that is no longer open.
    /// - For a pool with acquire and release, return a std::shared_ptr whose deleter calls release, and remove that
    ///   call from your handlers.
    /// - For a thread_local connection, return its address.
    /// - If a request already holds a connection when it reaches us, such as one that your authentication has taken,
    ///   return that connection. If we took a second one from the pool, a burst of requests would wait for each other.
    ///   Return null if it is no longer open, because a new session would lack what you have set, such as a tenant.
    /// - Do not share one connection between threads, since a keyed request needs its own. You can return
    ///   pqxx::connection(conninfo), but connecting takes milliseconds, even without a key.
    ///
    /// @param borrow a PoolFunction. It returns a smart pointer or a guard that gives its connection back in its destructor, or a
    /// new connection. For a 503, it returns null, or throws pqxx::broken_connection or Error("08001", ...).
    template <typename Function>
    requires(!std::derived_from<Function, Database>) explicit Database(Function borrow, Options options = {})
        : borrow_(detail::borrow_with(std::move(borrow))), service_(for_this_driver(options.protocol)) {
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
            std::shared_ptr<pqxx::connection> loan = borrow_();
            return loan ? detail::watched_loan(std::move(loan), scope->marker) : nullptr;
        }
        if (scope == nullptr || scope->database != state_.get() || !scope->session) {
            return borrow_();
        }
        scope->session->require_no_work();
        return scope->session->loan();
    }

    /// The name of the header with the key.
    [[nodiscard]] const std::string& header() const noexcept { return service_.header(); }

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
    /// With a key, the response gets a Correlation-Id. A stored one gets Cache-Control: no-store by default.
    /// @param operation needs only an action. Then a key is optional, and has no effect on GET, HEAD, OPTIONS and TRACE. With `keyed`,
    /// it is required unless `key_required` is false. Queries, redirects and any response are always allowed.
    /// @param sender the result of your authentication
    /// @throws the exception of the handler, after the rollback. A temporary error of the database becomes a 503 instead. If the
    /// operation requires a key or is in steps, each other exception becomes a 500.
    [[nodiscard]] http::Response handle(const Operation& operation, const std::variant<Actor, Problem>& sender,
                                        const http::Request& request, const Handler& handler) const;

private:
    friend class HttplibRoutes;
    class Driver;
    class OwnCommitsDriver;

    struct State {
        std::shared_ptr<const detail::LocalSettings> local_settings;
        std::shared_ptr<detail::KnownChecks> checks = std::make_shared<detail::KnownChecks>();
        detail::RequestThreads threads;
        std::shared_ptr<detail::SpareConnection> spare = std::make_shared<detail::SpareConnection>();
        own_commits::Background background;
    };

    static protocol::Options for_this_driver(protocol::Options options) {
        options.is_binary = true;
        options.commits_with_query = true;
        options.transaction_without_key = false;
        return options;
    }

    /// An operation that does not say `keyed` gets an optional key.
    static Operation with_key(Operation operation, std::string_view method) {
        const bool is_safe = method == "GET" || method == "HEAD" || method == "OPTIONS" || method == "TRACE";
        if (!operation.keyed && !is_safe) {
            operation.keyed = true;
            operation.key_required = false;
        }
        return operation;
    }

    /// As respond(), but the exception of a keyed handler goes to the server, in place of our 500.
    http::Response respond_or_throw(const Operation& operation, const std::variant<Actor, Problem>& sender,
                                    const http::Request& request, const Handler& handler) const;

    /// Leaves the request alone if the operation is not keyed.
    /// @throws the exception of a handler without a key
    http::Response respond(Operation operation, const std::variant<Actor, Problem>& sender,
                           const http::Request& request, const Handler& handler) const;

    detail::Borrow borrow_;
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
        exchange_.finish(context_);
        if (exception_without_key_) {
            std::rethrow_exception(exception_without_key_);
        }
        return respond;
    }

private:
    void begin() override {
        session_ = std::make_shared<detail::Session>(detail::borrow_for_us(database_.borrow_), database_.state_->checks,
                                                     database_.state_->local_settings);
        session_->begin();
    }

    void end() noexcept override {
        if (session_) {
            std::exchange(session_, nullptr)->end();
        }
    }

    void command(protocol::Command command) override { session_->command(std::move(command)); }

    protocol::Values query(protocol::Query query) override { return session_->query(std::move(query)); }

    void commit() override { session_->commit(); }

    protocol::Next handle(protocol::Handle handle) override {
        if (!is_step_) {
            context_.emplace(Context(exchange_.context(), exchange_.is_keyed(), std::bind_front(&Driver::step, this)));
        }
        const auto fate = std::make_shared<detail::Fate>();
        const bool is_between_steps = exchange_.is_keyed() && !handle.in_transaction;
        detail::Scope scope{database_.state_.get(), &*context_, session_, is_between_steps, {fate}};
        const detail::InScope inside(&scope);
        if (!exchange_.is_keyed()) {
            http::Response response = run_without_key();
            fate->end(response.status < 400);
            // A Work can have committed before an error. Each hook asks its own fate.
            return exchange_.handled(std::move(response), *context_, {.has_inner_commit = true});
        }
        http::Response response = session_ ? run_in_session() : code_();
        fate->end(true);  // if the exchange commits
        protocol::Seen seen = session_ ? session_->leave_handler() : protocol::Seen{};
        if (session_ && seen.failure.empty() && response.status < 400) {  // else the rollback ends them
            session_->end_settings();
        }
        return exchange_.handled(std::move(response), *context_, std::move(seen));
    }

    /// The exception waits until the hooks have run.
    http::Response run_without_key() {
        try {
            return code_();
        } catch (...) {
            exception_without_key_ = std::current_exception();
            return {500, {}, {}};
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
        exchange_.finish(context_);
        const auto query_later = [borrow = database_.borrow_](const protocol::Query& statement) {
            return run_on(*borrow_idle(borrow), statement);
        };
        database_.state_->background.settle(std::move(exchange_), query_later);
        return std::move(respond.response);
    }

private:
    static std::shared_ptr<pqxx::connection> borrow_idle(const detail::Borrow& borrow) {
        std::shared_ptr<pqxx::connection> loan = detail::borrow_for_us(borrow);
        detail::require_idle(detail::raw_of(*loan));
        return loan;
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
        const auto fate = std::make_shared<detail::Fate>();
        detail::Scope scope{.database = database_.state_.get(),
                            .context = &*context_,
                            .session = nullptr,
                            .is_between_steps = false,
                            .fates = {fate},
                            .marker = marker};
        const detail::InScope inside(&scope);
        http::Response response = handler_();
        fate->end(true);  // if the exchange runs the hooks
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
    // A server may have no handler for exceptions, since none has ever come from an operation that requires a key.
    if (operation.keyed && operation.key_required) {
        return respond(operation, sender, request, handler);
    }
    return respond_or_throw(with_key(operation, request.method), sender, request, handler);
}

inline http::Response Database::respond_or_throw(const Operation& operation, const std::variant<Actor, Problem>& sender,
                                                 const http::Request& request, const Handler& handler) const {
    if (operation.in_steps) {  // it was written for us, and the 500 tells its client to retry
        return respond(operation, sender, request, handler);
    }
    std::exception_ptr exception;  // of the last run, unless the cause is a refusal of ours
    http::Response response = respond(operation, sender, request, [&] {
        exception = nullptr;
        try {
            return handler();
        } catch (const ProgramError&) {
            throw;
        } catch (...) {
            const std::shared_ptr<detail::Session>& session = detail::find_scope()->session;
            if (!session || !session->is_refused()) {
                exception = std::current_exception();
            }
            throw;
        }
    });
    if (exception && response.status == 500) {
        std::rethrow_exception(exception);
    }
    return response;
}

inline http::Response Database::respond(Operation operation, const std::variant<Actor, Problem>& sender,
                                        const http::Request& request, const Handler& handler) const {
    // The handler was there first, so a key must not forbid what it does.
    operation.allows_query = true;
    operation.binary = true;
    operation.redirects = true;
    if (operation.keyed) {
        service_.warn_of_default_mode(operation);
    }
    const detail::RequestThreads::Entry entry(state_->threads);
    if (!service_.is_atomic(operation)) {
        own_commits::Exchange exchange(service_, operation, request);
        own_commits::Next next = exchange.start(sender);
        if (!std::holds_alternative<own_commits::Handle>(next)) {
            return OwnCommitsDriver(*this, std::move(exchange), handler).run(std::move(next));
        }
        operation.atomic = true;  // it has no key, and Driver leaves such a request alone
    }
    protocol::Exchange exchange(service_, operation, request);
    protocol::Next next = operation.statement.empty()
                              ? exchange.start(sender)
                              : exchange.failed(std::make_exception_ptr(ProgramError(
                                    "Operation::statement needs the Stage. With libpqxx, write a handler.")));
    std::optional<Context> context;
    return Driver(*this, exchange, context, handler, false).run(std::move(next)).response;
}

}  // namespace idempotency::libpqxx

#endif  // a supported version of libpqxx
