// Idempotency-Key for a service on libpqxx 6.4, 7 or 8, with your own pool and any HTTP server that runs a handler in
// one thread. Link idempotency::protocol, libpqxx and libpq. docs/existing.md has a first example.
//
// In CMake, call find_package(idempotency 2 REQUIRED COMPONENTS protocol) and find_package(PostgreSQL REQUIRED), and
// link idempotency::protocol and PostgreSQL::PostgreSQL.
//
// CHANGING A SERVICE
//
// Replace each pqxx::work that a protected handler can reach with a Work, and change parameters of the type pqxx::work&
// to pqxx::dbtransaction&. For any other use of a connection, call Database::borrow. With own commits, call
// Database::context().mark_effect() before you queue a job or call another service. If a response shows a token only
// once, call Database::context().mark_one_time_secret(), and its retry gets a 409.
//
// libpqxx_httplib.hpp serves cpp-httplib. For POCO or Crow, copy protect from client/examples/other_server.cpp. A
// handler must not send its own response, because the response has to be stored first. Our errors bypass your handler,
// so set CORS headers in the HTTP server.
//
// FAILOVERS
//
// libpq waits many minutes for a silent host, so add the TCP settings of docs/packages.md to your connection string. We
// close a connection that has become read-only or does not reply (see Database::set_database_timeout), so your pool
// must replace a connection whose is_open() is false.
//
// WHAT ONE TRANSACTION REFUSES
//
// With Operation::atomic, Database::borrow returns the request's connection, and each Work is a savepoint. The handlers
// below could then write other rows than they would without a key. So they get a 500 and commit nothing, even if they
// catch the error, and the log names the cause. Own commits have none of these rules. A handler must not:
// - Use a pqxx::work, open a Work on another connection, have two transactions open, or succeed with one still open.
// - Send BEGIN, COMMIT or ROLLBACK as SQL. With the SQL-only installation, a write that follows ROLLBACK in the same
//   string does commit, although the request gets its 500.
// - Run COMMIT AND CHAIN, PREPARE TRANSACTION, VACUUM, or a procedure that commits.
// - Change the isolation level. Make it the default of the connection instead, in a second pool if necessary.
// - Stream its response, or return a 3xx other than 301, 302 or 303 after it has written or added a hook.
// - Open another Work after SET CONSTRAINTS, or send SET CONSTRAINTS ALL IMMEDIATE to the SQL-only installation.
//   Declare the constraint INITIALLY DEFERRED instead.
// - Set a savepoint outside of a Work. In libpqxx 6, a failed exec ends the Work, so what follows is outside of it.
// - Go on after an error in a pqxx::nontransaction, or release an advisory lock after writing there.
// - Ignore the error from preparing a statement twice (libpqxx 7 and 8).
// - SET one of Options::local_settings in a Work, write later, and then RESET that setting.
//
// WHAT ONE TRANSACTION CANNOT SEE
//
// libpqxx shows us neither your SQL nor your other connections, so check your handler for these cases:
// - A write on another thread's connection can happen twice.
// - SET LOCAL ends with its Work only for Options::local_settings. Other settings, and cursors, last until the request
//   ends. A plain SET of a listed setting acts like SET LOCAL, except in a pqxx::nontransaction.
// - A pqxx::nontransaction runs in the request's transaction, so its SET LOCAL and its deferred checks extend to a
//   later commit. We notice that it releases an advisory lock only in a plain SELECT of pg_advisory_unlock.
#pragma once

#include <concepts>
#include <functional>
#include <memory>
#include <pqxx/pqxx>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#if PQXX_VERSION_MAJOR > 8 || PQXX_VERSION_MAJOR * 100 + PQXX_VERSION_MINOR < 604
#error "pg_idempotency needs libpqxx 6.4, 7 or 8. Build with one of these versions."
#else

#include "detail/libpqxx/pool.hpp"
#include "detail/libpqxx/work.hpp"
#include "idempotency/own_commits.hpp"
#include "idempotency/protocol.hpp"

namespace idempotency::libpqxx {

/// Use a Work like a pqxx::work, with the same constructors and exceptions. With own commits it is a real transaction,
/// which marks the key if it has written. In one transaction it is a savepoint, and its writes commit with the
/// response. Anywhere else it is a pqxx::work.
///
/// Prefer `Work tx(database)`, which borrows a connection for its lifetime, and throws pqxx::broken_connection if the
/// pool has none. Unlike Database::borrow, it does not mark the key first, so a retry runs after a failure that has
/// written nothing. Open no other transaction on its connection, because we would not see that.
///
/// Without commit(), it is rolled back. Functions can take it as a pqxx::dbtransaction& or a pqxx::transaction_base&.
///
/// Like a pqxx::work, it asks for no isolation level. So it cannot replace a pqxx::transaction<serializable>, or one
/// with repeatable_read. Keep such a transaction, and give its operation own commits.
///
/// In a request that runs in one transaction, the constructor throws ProgramError if the connection is not from
/// Database::borrow, if the handler is between steps, or if another Work is open.
class Work;

/// The context of a handler. Database::context returns it.
class Context : public BasicContext {
public:
    /// The code of a step. It opens a libpqxx::Work for its statements, and returns the step's result as JSON.
    using Step = std::function<std::string()>;

    /// Whether a key protects this request. It is false if the request has no key, the operation ignores the key, or
    /// the sender is anonymous. The handler's transactions are then real transactions.
    [[nodiscard]] bool is_keyed() const noexcept { return is_keyed_; }

    /// Whether the request has a key, and does not run in one transaction.
    [[nodiscard]] bool has_own_commits() const noexcept { return marker_ != nullptr; }

    /// Marks the key. Call it before an effect that the driver cannot see, such as a call to a bank. From then on no
    /// retry runs the handler again, unless the response has a temporary status. Without own commits it does nothing.
    /// Any thread can call it.
    /// @throws Error if the key cannot be marked, with IK008 if a retry has taken the key over. Then the effect must
    /// not happen.
    void mark_effect() const;

    /// Lets the adapter of an HTTP server say that the handler returns no body, because the server streams the body
    /// later. Retries learn only the status.
    /// @throws ProgramError for a keyed request in one transaction
    void mark_streamed_response();

    /// Adds a hook, as BasicContext::on_commit does. If a Work or a subtransaction is open, the hook runs only if that
    /// transaction commits. With libpqxx 6, a subtransaction begins with its first statement, so add its hooks after
    /// that statement. If you send savepoints as SQL, we assume that RELEASE and ROLLBACK TO each end the innermost
    /// savepoint.
    ///
    /// With own commits, hooks run if the status is below 400. If the database is gone by then, they run only if the
    /// key has a mark. Without a key, a hook outside of a Work runs if the status is below 400.
    void on_commit(std::function<void()> call);  // NOLINT(*-shadowing-base-method): it adds to that function

    /// Runs `run` once for this key, and commits the function's writes together with the JSON that it returns. A retry
    /// gets that JSON without running the function. The operation needs Operation::in_steps, and the handler can then
    /// open a Work only inside a step.
    /// @throws what the function throws, and Error for an error of the database
    std::string step(std::string_view name, const Step& run) const;  // NOLINT(modernize-use-nodiscard): can be empty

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

/// The options of a Database, for all of its requests.
struct Options {
    /// Its deadline prevents new attempts, but cancels no statement. Its secret, which encrypts the stored responses,
    /// defaults to the environment variable IDEMPOTENCY_SECRET.
    protocol::Options protocol = {};
    /// The settings whose SET LOCAL ends with the Work that ran it. Add your own, such as "app.tenant", because SET
    /// LOCAL of any other setting lasts until the request ends.
    std::vector<std::string> local_settings = {"role", "search_path", "statement_timeout", "lock_timeout", "TimeZone"};
};

/// Runs requests on your pool. Threads can share a Database. Destroy its last copy before the pool. With own commits, a
/// background thread may still be using the pool to close a key after an outage, and the destructor waits for it.
///
/// **A keyed request in one transaction** can commit, abort or drop several Work objects one after the other, catch
/// their errors, and use pqxx::subtransaction and the streams of libpqxx.
/// - Work::commit checks deferred constraints, and throws the usual exception of libpqxx.
/// - An advisory lock that you hold during Work::commit is held until the request commits, even if you release it.
/// - Keep a request below about 60 committed Work objects that write. PostgreSQL caches 64 subtransactions per session,
///   and above that all other sessions read more slowly until the request ends.
/// - With libpqxx 6, automatic reconnection is off during the request, and on after it.
///
/// **With own commits**, which is the default, each connection comes from your pool.
/// - borrow() commits the mark before it returns, because we cannot know what you will do with the connection.
/// - `Work tx(database)` sets the mark in its commit if it has written, at no further round trip. If a retry has taken
///   the key over, Work::commit throws pqxx::sql_error with IK008.
/// - If you send COMMIT as SQL with exec, exec0, exec1, exec_n or exec_params of such a Work, the key is marked first.
///   libpqxx shows us only the result of other calls, such as query_value, a prepared statement, a pipeline or a
///   subtransaction. That includes calls through a reference to a base class, except for exec and its numbered forms in
///   libpqxx 6. After a COMMIT there, the mark comes late and the log warns you. A retry can then repeat the write, so
///   call Context::mark_effect first.
/// - A write outside of a Work marks the key even if it goes to one of the bookkeeping_tables.
/// - We see only the handler's thread. For another thread, call borrow() in the handler and pass the connection on.
/// - A mark that is not part of a commit uses one further connection per Database, which is opened with the parameters
///   of your connections. Its login role needs USAGE on the schema of our functions.
///
/// **Costs**, besides the round trips in tests/bench/results/times.txt:
/// - A Work that changes one of Options::local_settings or holds an advisory lock adds one round trip. A successful
///   request that has used a pqxx::nontransaction adds one, or up to three if the nontransaction has changed the role.
/// - A libpq before version 14 has no pipelines, so a new key takes 9 round trips instead of 4.
/// - From the second keyed request on a connection, our statements stay prepared. Preparing takes one round trip each.
///   Behind a pooler such as PgBouncer, or after DISCARD ALL, nothing is prepared, and PostgreSQL needs more time.
///   With own commits, one further round trip per connection tells us whether there is a pooler.
/// - Each Work::commit reads pg_locks, which takes longer with many sessions or locks. The Stage sees your SQL, and
///   reads pg_locks only for a handler that uses advisory locks.
///
/// **Your data layer can be a shared library**, even with hidden visibility. If you load it with dlopen, link your
/// program with -rdynamic. Without that flag, or if a version script hides our variables, that library has to call
/// borrow() or open `Work tx(database)` before it opens another Work or asks for the context. Otherwise a keyed request
/// gets a 500.
class Database {
public:
    /// Your code for one request. It gets its transactions and connections from this Database.
    using Handler = std::function<http::Response()>;

    /// Makes a Database from `borrow`, your function that returns a connection for the calling thread to use. The
    /// function must replace a connection that is no longer open. What it returns depends on your pool:
    /// - For a pool with acquire and release, return a std::shared_ptr whose deleter calls release. Your handlers must
    ///   then no longer call release themselves.
    /// - For a thread_local connection, return its address.
    /// - If a request already holds a connection when it reaches us, such as one that your authentication has taken,
    ///   return that connection. If we took a second one from the pool, a burst of requests would wait for each other.
    ///   If that held connection has closed, return null and not a replacement, which would lack what you have set in
    ///   the session, such as a tenant.
    /// - Without a pool, you can return a new pqxx::connection(conninfo). Each call then takes milliseconds to connect.
    /// - Do not share one connection between threads, since a keyed request needs its own.
    ///
    /// @param borrow a PoolFunction. It returns a smart pointer or a guard that gives its connection back in its
    /// destructor, or a new connection.
    /// For a 503, it returns null, or throws pqxx::broken_connection or Error("08001", ...).
    /// @throws ProgramError if the secret is missing or too short, or another member of Options::protocol is not valid
    template <typename Function>
    requires(!std::derived_from<Function, Database>) explicit Database(Function borrow, Options options = {})
        : Database(std::move(options), detail::borrow_with(std::move(borrow))) {}

    /// Returns a connection for the calling thread. During a keyed request that runs in one transaction, you get the
    /// connection of that transaction. Anywhere else you get a connection from your pool. With own commits, this marks
    /// the key, as Context::mark_effect does.
    /// If the pool has no connection and the handler then responds with an error, the response is not stored, so the
    /// retry runs. With own commits, not even a success is stored in that case, unless a write has marked the key.
    /// @throws what your pool or Context::mark_effect throws, and in one transaction ProgramError while a Work is open
    [[nodiscard]] std::shared_ptr<pqxx::connection> borrow() const;

    /// How long we wait for the reply to a statement of ours, besides the wait for a key. After that, we close the
    /// connection, and go on as if it had been lost. Your handler's statements have no such limit.
    ///
    /// By default the limit is one minute, or protocol::Options::deadline if that is longer, and a round trip that
    /// commits has none, because it may be waiting for a synchronous standby. With own commits, each statement of ours
    /// commits. A timeout that you set applies to commits too. Their backends stay until the standby is back, so give
    /// the role a CONNECTION LIMIT, and a statement_timeout above idempotency.wait_timeout for those behind a lock.
    /// @param timeout 0 for no limit
    void set_database_timeout(std::chrono::milliseconds timeout) noexcept;

    /// The name of the header with the key.
    [[nodiscard]] const std::string& header() const noexcept { return service_.header(); }

    /// The context of the handler that runs in this thread.
    /// @throws ProgramError if no handler runs in this thread
    [[nodiscard]] static Context& context();

    /// Runs the handler for a new key, and returns the stored response for a retry. The handler runs at most once
    /// per call. In one transaction, a conflict or a lost connection gives a 503 with Retry-After.
    /// Without a key, handle() calls the handler once, and sends no SQL of its own.
    /// With a key, the response gets a Correlation-Id. A stored response gets Cache-Control: no-store by default.
    /// @param operation needs only an action. Without `keyed`, a key is optional, and has no effect on GET, HEAD,
    /// OPTIONS and TRACE. With `keyed`, a key is required unless `key_required` is false. `allows_query`, `redirects`
    /// and `binary` count as true, whatever you set.
    /// @param sender the result of your authentication
    /// @throws the exception of the handler, after the rollback. A temporary error of the database becomes a 503
    /// instead. If the operation requires a key or is in steps, each other exception becomes a 500.
    [[nodiscard]] http::Response handle(const Operation& operation, const std::variant<Actor, Problem>& sender,
                                        const http::Request& request, const Handler& handler) const;

private:
    friend class HttplibRoutes;
    friend class Work;
    class Driver;
    class OwnCommitsDriver;
    struct State;

    Database(Options options, detail::Borrow borrow);

    [[nodiscard]] std::shared_ptr<pqxx::connection> borrow_unmarked() const;
    [[nodiscard]] std::chrono::milliseconds reply_timeout() const;
    [[nodiscard]] std::chrono::milliseconds commit_timeout() const;

    /// Returns the operation with `keyed` set and `key_required` cleared, so that a key is optional. An operation that
    /// is already keyed, or whose method only reads, is returned unchanged.
    static Operation with_key(Operation operation, std::string_view method);

    /// Works like respond(), but throws the exception of a keyed handler to the HTTP server instead of returning a 500.
    [[nodiscard]] http::Response respond_or_throw(const Operation& operation,
                                                  const std::variant<Actor, Problem>& sender,
                                                  const http::Request& request, const Handler& handler) const;

    /// Leaves the request alone if the operation is not keyed.
    /// @throws the exception of a handler without a key
    [[nodiscard]] http::Response respond(Operation operation, const std::variant<Actor, Problem>& sender,
                                         const http::Request& request, const Handler& handler) const;

    detail::Borrow borrow_;
    std::shared_ptr<State> state_;
    protocol::Service service_;
};

}  // namespace idempotency::libpqxx

#include "detail/libpqxx/database.hpp"  // defines the functions that are declared above

#endif  // a supported version of libpqxx
