// The protocol without I/O. An Exchange says what to do next for one request, and a database driver reports the result.
// This file includes no database header. docs/protocol.md has the rules, and src/one_transaction/exchange.cpp follows
// them from top to bottom.
//
//     Exchange exchange(service, operation, request);
//     Next next = exchange.start(actor);
//     while (!std::holds_alternative<Respond>(next)) {
//         next = ...;  // do what it says, then call done(), handled() or failed()
//     }
//
// blocking.hpp has this loop for drivers that can wait in their thread. An operation with atomic = false gets a 500
// here, and needs own_commits.hpp.
//
// A driver lets this library commit keys in the transactions of another database library. You rarely need one:
// AtMostOnce works without a driver, and if your library exposes libpq connections, a ConnectionSource (pool.hpp) is
// enough for Stage. Otherwise implement BlockingDriver, or copy client/examples/asio_driver.hpp for asynchronous I/O:
//
// - Create one Service, and an Exchange for each request. Values use PostgreSQL's text format.
// - Reject operations that set `statement`, and those that set `in_steps` unless you support Exchange::step.
// - If your users' handlers were not written for keys, set Options::existing_handlers, which needs a secret.
// - Pass every exception to Exchange::failed, with the SQLSTATE 08001 if connecting has failed.
// - Report in Seen the errors that the handler catches, including failed connections. Otherwise a 404 that a timeout
//   has caused would be stored.
// - If handlers open transactions, emulate those as "One transaction" in docs/protocol.md says.
//
// Test the result with tests/conformance/protocol.
#pragma once

#include <chrono>
#include <concepts>
#include <cstddef>
#include <exception>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "idempotency/context.hpp"
#include "idempotency/core/export.hpp"
#include "idempotency/error.hpp"
#include "idempotency/http.hpp"
#include "idempotency/observer.hpp"
#include "idempotency/operation.hpp"
#include "idempotency/problem.hpp"
#include "idempotency/service.hpp"

namespace idempotency::protocol {

/// Another request with this key is running in this process. Wait for Exchange::on_turn without holding a connection,
/// but no longer than `until`.
struct Wait {
    Clock::time_point until;  ///< call done() then, even if the turn has not come
};

/// Roll back the transaction that is open, pause, and begin a new one.
struct Begin {
    std::chrono::microseconds pause{0};  ///< 0 before the first attempt
};

/// Commit the transaction. After a failed statement, PostgreSQL replies with the tag ROLLBACK and no error. In that
/// case, pass Error 25P02 to failed().
struct Commit {};

/// Run the handler, or the code of a step, and call handled().
struct Handle {
    /// If false, first roll back any open transaction, and return its connection. The value is false in two cases: with
    /// Operation::in_steps, and for a request without a key if Options::transaction_without_key is false.
    bool in_transaction = true;
};

/// What the driver has to do next.
using Next = std::variant<Wait, Begin, Command, Query, Commit, Handle, Respond>;

/// What the driver has seen while the handler ran.
struct Seen {
    bool has_statement = true;  ///< the handler has used the transaction
    /// The SQLSTATEs of the handler's failed statements, even if the handler caught the errors.
    std::vector<std::string> sqlstates = {};
    std::string failure = {};       ///< the SQLSTATE after which the transaction cannot go on
    bool is_rolled_back = false;    ///< the driver has rolled back the whole transaction because of `failure`
    bool may_be_temporary = false;  ///< an error response must not be stored, because its cause is not known
    bool has_inner_commit = false;  ///< the handler has committed a transaction of its own inside of ours
};

/// One request, or one step of it, from its key to its response. Use it from one thread at a time.
/// An error inside of start(), done() or handled() has the same result as a call of failed().
class IDEMPOTENCY_EXPORT Exchange {
public:
    /// If the operation or the request is an lvalue, the exchange refers to it, so it must outlive the exchange. The
    /// exchange owns an argument that is a temporary or was moved in.
    Exchange(const Service& service, const Operation& operation, const http::Request& request);
    /// Owns the request.
    Exchange(const Service& service, const Operation& operation, http::Request&& request);
    /// Owns the operation.
    Exchange(const Service& service, Operation&& operation, const http::Request& request);
    /// Owns both.
    Exchange(const Service& service, Operation&& operation, http::Request&& request);
    /// The other exchange can then only be destroyed.
    Exchange(Exchange&&) noexcept;
    Exchange(const Exchange&) = delete;
    Exchange& operator=(const Exchange&) = delete;
    Exchange& operator=(Exchange&&) = delete;
    /// Gives the turn to the next request with this key, if the exchange has not responded yet.
    ~Exchange();

    /// @param sender the result of your authentication. For a step, pass actor().
    [[nodiscard]] Next start(const std::variant<Actor, Problem>& sender);

    /// Call it after Wait, Begin, Command and Commit, or with the first row of a Query.
    [[nodiscard]] Next done(Values row = {});

    /// Call it after Handle, with the handler's response. For a step, pass its result as the body of a 200.
    [[nodiscard]] Next handled(http::Response response, const BasicContext& context, Seen seen = {});

    /// Call it after any exception. Convert each database exception to an Error, with 08006 for a lost connection, and
    /// 08007 if COMMIT got no reply.
    /// After a lost connection, a handler runs again only if its attempt has lasted less than a second. With
    /// Options::existing_handlers, it never does.
    [[nodiscard]] Next failed(std::exception_ptr exception);

    /// Says when a statement has failed, for a driver that needs some time to learn that the connection was lost. That
    /// delay then does not count for the length of the attempt. Call it before handled() or failed().
    void note_failure_time(Clock::time_point time) noexcept;

    /// Says that the driver has not started the handler after Handle, and never will, so that a new attempt may run
    /// even an existing handler. Call it before failed().
    void note_handler_not_started() noexcept;

    /// Runs the handler's hooks if the handler's work has committed, and drops them otherwise. Call it after Respond.
    /// @param context the context of the handler's last run
    /// @param after_each is called after each hook, and must not throw
    void finish(BasicContext& context, const std::function<void()>& after_each = {});

    /// Calls finish() if the handler has run. After a replay, there is no context.
    template <std::derived_from<BasicContext> Context>
    void finish(std::optional<Context>& context, const std::function<void()>& after_each = {}) {
        if (context) {
            finish(*context, after_each);
        }
    }

    /// Call it when the exchange has returned the instruction Wait. `wake` is called once, from any thread, when the
    /// earlier requests with this key have ended.
    void on_turn(std::function<void()> wake);

    /// Returns the exchange for a step of this handler. Drive the new exchange like this one, then call its result().
    /// @throws ProgramError if `name` is not UTF-8 text, or a completed step has the same name. If an earlier step was
    /// refused or has failed temporarily, its exception is thrown again.
    [[nodiscard]] Exchange step(std::string_view name, BasicContext& context);

    /// The JSON result of a step that has ended.
    /// @throws the exception of the step. If the step was refused, the request gets that refusal, even if the handler
    /// catches the exception. A Problem that a step of Stage has stored is thrown too, but the handler can catch that.
    [[nodiscard]] std::string result(Respond end);

    /// A context for the next run of the handler.
    [[nodiscard]] BasicContext context() const;
    /// Who has sent the request.
    [[nodiscard]] const Actor& actor() const noexcept;
    /// Whether a key protects this request, which is known after start(). It is false if the request has no key, the
    /// operation ignores the key, or the sender is anonymous.
    [[nodiscard]] bool is_keyed() const noexcept;
    /// The time after which no statement should run, and no new attempt begins.
    [[nodiscard]] Clock::time_point deadline() const noexcept;

private:
    class IDEMPOTENCY_HIDDEN StateMachine;

    explicit Exchange(std::unique_ptr<StateMachine> machine);

    std::unique_ptr<StateMachine> machine_;
};

}  // namespace idempotency::protocol
