// Own commits without I/O, for an operation with atomic = false. Its handler runs as it would without a key, and no retry repeats a
// write that it has committed. docs/protocol.md has the rules.
//
// A driver has two jobs. It does what an Exchange says, which claims the key before the handler and closes it afterwards.
// And it watches the connections of the handler for an Attempt, so that the first write commits together with a mark on the key.
//
//     own_commits::Exchange exchange(service, operation, request);
//     own_commits::Next next = exchange.start(actor);
//     while (!std::holds_alternative<Respond>(next)) {
//         next = ...;  // do what it says, then call done(), handled() or failed()
//     }
//
// own_commits_blocking.hpp has this loop for drivers that can wait in their thread.
#pragma once

#include <chrono>
#include <concepts>
#include <exception>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "idempotency/context.hpp"
#include "idempotency/core/export.hpp"
#include "idempotency/error.hpp"
#include "idempotency/http.hpp"
#include "idempotency/operation.hpp"
#include "idempotency/problem.hpp"
#include "idempotency/service.hpp"

namespace idempotency::own_commits {

using protocol::Clock;
using protocol::Query;
using protocol::Respond;
using protocol::Values;

/// The SQL that marks the key of one attempt. Each string has several statements, so send it as one simple query.
/// A mark raises IK008 if a retry has taken the key over.
struct MarkSql {
    /// Marks the key. Run it on a connection that is in no transaction, before anything that you cannot wrap.
    std::string mark_first;
    /// Takes the place of the handler's COMMIT. Its only row says whether the transaction has marked the key, which it does
    /// unless it has only read, or has only written to the bookkeeping_tables.
    std::string commit;
    /// Takes the place of the handler's COMMIT, and always marks. Use it after an effect that is not a write, such as a notification.
    std::string commit_with_effect;
    /// Repairs the transaction if commit or commit_with_effect has failed after its SAVEPOINT. Its row says whether the transaction
    /// has written. If it has, run mark_first on another connection before you commit.
    std::string recover;
    /// The mark alone, with parameters, for a driver that prepares each statement. It marks even if the transaction has not written.
    Query mark = {};

    /// The same statement, which marks only if the server counts the transaction as a write. Its row says whether it has marked.
    [[nodiscard]] IDEMPOTENCY_EXPORT Query mark_if_written() const;
};

/// One run of a handler, as the driver that watches its connections needs it. Threads can share it, and it can outlive its exchange.
class IDEMPOTENCY_EXPORT Attempt {
public:
    explicit Attempt(MarkSql sql) : sql_(std::move(sql)) {}

    [[nodiscard]] const MarkSql& sql() const noexcept { return sql_; }

    /// Whether a write still has to mark the key. Once this is false it stays so, and the driver touches nothing.
    [[nodiscard]] bool needs_mark() const;

    /// Does nothing. It remains for drivers that were written for 1.5 or earlier.
    void note_statement();
    /// A transaction with the mark has committed.
    void note_mark();
    /// A write may have committed without the mark. Unless note_mark() follows, the exchange marks the key before it closes it.
    void note_unmarked_write();
    /// A statement of the handler has failed, even if the handler catches the error.
    void note_error(std::string_view sqlstate);
    /// A statement of the handler has failed, and the driver cannot see its SQLSTATE. Such an error counts as
    /// temporary, so a key without a mark stays free.
    void note_unknown_error();

private:
    friend class Exchange;

    struct Notes {
        bool has_mark = false;
        bool has_unmarked_write = false;
        bool has_unknown_error = false;
        std::vector<std::string> sqlstates;
    };

    [[nodiscard]] Notes notes() const;
    void stop_watching_after(Clock::duration time);

    const MarkSql sql_;
    mutable std::mutex mutex_;
    Notes notes_;
    Clock::time_point watched_until_ = Clock::time_point::max();
};

/// Wait without a connection.
struct Pause {
    std::chrono::microseconds duration;
};

/// Run the handler, hold no connection for it, and call handled().
struct Handle {
    std::shared_ptr<Attempt> attempt;  ///< null for a request without a key: leave its connections alone
};

/// For a Query, borrow a connection, run the statement in autocommit mode, and return the connection.
using Next = std::variant<Pause, Query, Handle, Respond>;

/// How much of its body a response has.
enum class Body {
    whole,
    streamed,  ///< the server gets it later from the handler, so retries learn only the status
};

/// One request, from its key to its response. Use it from one thread at a time.
/// An error inside of start(), done() or handled() has the same result as a call of failed().
class IDEMPOTENCY_EXPORT Exchange {
public:
    /// It refers to a request that is an lvalue, which must live until start() has returned. It owns one that is a temporary, or moved.
    Exchange(const protocol::Service& service, Operation operation, const http::Request& request);
    Exchange(const protocol::Service& service, Operation operation, http::Request&& request);
    Exchange(Exchange&&) noexcept;
    Exchange(const Exchange&) = delete;
    Exchange& operator=(const Exchange&) = delete;
    Exchange& operator=(Exchange&&) = delete;
    ~Exchange();

    /// For a driver that cannot watch the connections of the handler. Call it before start(). The exchange then marks
    /// the key before it says Handle. If that mark fails, the handler does not run, and the key is freed.
    void mark_first() noexcept;

    /// @param sender the result of your authentication
    [[nodiscard]] Next start(const std::variant<Actor, Problem>& sender);

    /// After Pause and Query.
    [[nodiscard]] Next done(Values row = {});

    /// After Handle.
    [[nodiscard]] Next handled(http::Response response, const BasicContext& context, Body body = Body::whole);

    /// After any exception. Make an Error of each one that comes from a Query: 08001 without a connection, and 08006 for a lost one.
    /// The handler never runs again.
    [[nodiscard]] Next failed(const std::exception_ptr& exception);

    /// After Respond: runs the hooks of the context if no retry can run them again.
    void finish(BasicContext& context);

    /// Calls finish() if the handler has run. After a replay, there is no context.
    template <std::derived_from<BasicContext> Context>
    void finish(std::optional<Context>& context) {
        if (context) {
            finish(*context);
        }
    }

    /// After Respond: true if the database was gone, so that the key may still be in progress. Send the response, and call resume().
    [[nodiscard]] bool is_unsettled() const noexcept;

    /// Tries for a minute to close the key. Drive it in the background until the next Respond, which is for nobody.
    /// A graceful shutdown should wait for that.
    [[nodiscard]] Next resume();

    /// The context for the handler.
    [[nodiscard]] BasicContext context() const;

private:
    class IDEMPOTENCY_HIDDEN Machine;

    std::unique_ptr<Machine> machine_;
};

}  // namespace idempotency::own_commits
