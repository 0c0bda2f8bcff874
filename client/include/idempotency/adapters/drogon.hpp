// Idempotency-Key for a service on Drogon, with its own DbClient. Link idempotency::protocol. See docs/existing.md.
//
//     idempotency::protect([](const HttpRequestPtr& request) { return idempotency::Actor::of(user_of(request)); });
//
// In a handler, idempotency::db(request) takes the place of app().getDbClient(). In CMake, the library comes from
// find_package(idempotency 2 REQUIRED COMPONENTS protocol).
//
// LIMITS
//
// - A request with a key passes through your pre-handling advices twice, and through your filters too unless the route
//   has DrogonMiddleware, which needs Drogon 1.9.5.
// - Call enableCompressedRequest(true), or a retry that is compressed differently can get a 422.
// - Drogon ignores a second Idempotency-Key header.
// - A handler that takes a RequestStreamPtr gets a 500, because we cannot hash its body. Remove that parameter, or set
//   keyed to false. With enableRequestStream, an empty chunked body causes the same 500 on any route.
// - Drogon serves waiting transactions first, so requests get a 503 if your transactions occupy the pool for 30
//   seconds. If a filter holds a transaction until the response, give it a second client.
// - Drogon can overlook a lost connection, which shrinks its pool, and Debian's 1.9.0 can abort when it reconnects. We
//   give up on such a connection after two seconds.
// - We cannot close Drogon's connections. So add the TCP settings of docs/packages.md to your connection string, and
//   after a switchover, end the sessions on the old primary.
// - We read no SQLSTATEs, because Drogon drops them before 1.9.14, so we cannot tell that an error is temporary. With
//   own commits, a lock on the key table that outlasts statement_timeout or lock_timeout therefore loses the stored
//   response, or leaves an open case.
// - The mark is part of your SERIALIZABLE transaction, and can conflict with the marks of parallel requests, above all
//   those of the same user. Such a serialization failure commits nothing, so the retry runs.
// - A transaction that writes and then turns READ ONLY is marked before its commit, so the mark stays if that fails.
//
// WHAT ONE TRANSACTION REFUSES
//
// With Operation::atomic, the handlers below could write other rows than they would without a key. So they get a 500
// and commit nothing, even if they catch the error, and the log names the cause. Own commits have none of these rules.
// A handler must not:
// - Succeed or run another statement after a statement has failed, because Drogon has rolled back by then.
// - Send BEGIN, COMMIT, ROLLBACK or ROLLBACK TO as SQL, raise the isolation level, or use pg_advisory_lock.
// - Run COMMIT AND CHAIN, PREPARE TRANSACTION, VACUUM, or a procedure that commits.
// - Roll back a transaction if it has run a statement outside of that transaction while it was open, even a read.
// - Use SET or set_config in a transaction, and later run a statement outside of it. SET LOCAL ROLE alone is allowed.
// - Respond with a stream or a file, or with a 3xx other than 301, 302 or 303 after it has written or added a hook.
//
// WHAT ELSE ONE TRANSACTION CHANGES
//
// - Without a SQLSTATE, a deadlock causes no 503. But an error response after a failed statement is never stored, so
//   the client can retry.
// - We read only the text of your statements, so we cannot check what an SQL function does.
// - Drogon's commit callbacks run before the request commits and its deferred constraints are checked, so send emails
//   from idempotency::on_commit.
// - A blocking call can stall an event loop while requests hold all connections and wait for that loop. Those requests
//   roll back after two seconds, so use coroutines or a larger pool.
#pragma once

#include "detail/drogon/version.hpp"

#if IDEMPOTENCY_DROGON_VERSION < 10900
#error "pg_idempotency needs Drogon 1.9.0 or later. Update Drogon."
#else

#include <drogon/HttpAppFramework.h>
#include <drogon/orm/DbClient.h>
#if IDEMPOTENCY_DROGON_HAS_MIDDLEWARES
#include <drogon/HttpMiddleware.h>
#endif

#include <chrono>
#include <functional>
#include <string_view>
#include <variant>

#include "idempotency/protocol.hpp"

namespace idempotency {

/// Says who has sent a request. The function runs in the event loop, after the route's filters and your earlier
/// advices, so it must not block.
/// If it returns an Actor without a principal, the key has no effect, or gets a 401 where it is required. If it returns
/// a Problem, the client gets that problem. An exception goes to Drogon's exception handler.
using DrogonSender = std::function<std::variant<Actor, Problem>(const drogon::HttpRequestPtr&)>;

/// Chooses which requests the adapter protects, and how.
struct DrogonOptions {
    /// Changes the operation of a request, for example its ttl or atomic. Set keyed to false to leave the request
    /// alone.
    ///
    /// The function gets an operation with these defaults: the action is the method and the route's pattern, the key is
    /// optional, and query strings and binary responses are allowed. A redirect is always a success.
    /// Operation::in_steps and Operation::statement do not work with Drogon, so the request gets a 500 if you set
    /// either.
    std::function<void(const drogon::HttpRequestPtr&, Operation&)> describe = {};
    /// Returns the PostgreSQL client that the handlers use. It must not be one of Drogon's fast clients.
    std::function<drogon::orm::DbClientPtr()> client = [] { return drogon::app().getDbClient(); };
    /// The options of the protocol. Their deadline also ends a request whose handler never responds. With own commits,
    /// the deadline limits only our waits for a connection. If it passes during a commit, the client gets a 503, but
    /// the commit is not cancelled, and keeps its place in the pool until it returns.
    /// Set the members one by one, because `.service = {.atomic = true}` replaces this whole default, so you get no
    /// deadline unless you name one.
    /// is_binary, commits_with_query, transaction_without_key and existing_handlers are ignored.
    protocol::Options service = {.deadline = std::chrono::seconds(30)};
};

#if IDEMPOTENCY_DROGON_HAS_MIDDLEWARES
/// Name this middleware last among a route's filters and middlewares, so that the ones before it run only once for a
/// keyed request. You still have to call protect().
/// Without this middleware, the request passes through the route's filters and middlewares twice, so
/// one that changes the request or writes a row does so twice. If one of them rejects the request on that second pass,
/// the middlewares before it process the rejection twice, once for each pass.
///
///     app().registerHandler("/orders", &create_order, {Post, "RateLimit", "idempotency::DrogonMiddleware"});
class DrogonMiddleware final : public drogon::HttpMiddleware<DrogonMiddleware, false> {
public:
    inline void invoke(const drogon::HttpRequestPtr& request, drogon::MiddlewareNextCallback&& next,
                       drogon::MiddlewareCallback&& send) override;
};
#endif

namespace on_drogon {
class Mark;
}  // namespace on_drogon

/// Protects each request with an Idempotency-Key, except for GET, HEAD and OPTIONS. Other requests run as before.
/// Call it before app().run(), and after you have registered your own advices: a replay skips the later ones.
///
/// We store your handler's response. Your middlewares then change that response once, for the first request and for
/// each replay. A handler's exception goes to Drogon's exception handler, whose error response rolls one transaction
/// back. setClientMaxBodySize limits the body. To parse less than that, set Operation::body_limit in
/// DrogonOptions::describe.
///
/// Responses are stored encrypted, with the secret in the environment variable IDEMPOTENCY_SECRET or in
/// protocol::Options::secret.
/// @throws ProgramError if the secret is missing or too short, the option header is not a valid header name, or the
/// option key_format is unknown
inline void protect(DrogonSender sender, DrogonOptions options = {});

/// Returns the database client for a handler. In a keyed request, the client's statements run in the key's transaction.
/// With own commits, they commit as usual, and the first write marks the key. Call db() before you respond.
///
/// **In one transaction:**
/// - A transaction that the handler opens is a savepoint. It costs one round trip, and its rollback costs another. You
///   can respond in its commit callback. Its setTimeout has no effect, so the client's timeout applies.
/// - SET LOCAL or set_config(..., true) outside of your transactions lasts for the request, and costs two more round
///   trips. Inside a transaction it costs three. We reset your role before the commit, so deferred triggers run with
///   the role from before your SET ROLE.
/// - The response waits for your open statements and transactions. Work that begins after you have responded waits for
///   the commit and then uses the pool, or fails if the response was an error.
///
/// **With own commits:**
/// - The handler can go on after a failed statement, and has no deadline. If a statement has failed and the key has no
///   mark, the response is not stored, so the retry runs.
/// - Before the mark, a statement costs five round trips if it only reads, and seven if it writes. After SET ROLE, the
///   mark costs two more. After the mark, each statement costs what it does without a key.
/// - The service opens one more connection when it first has to mark a key outside of the handler's transaction. That
///   happens for mark_effect(), for a statement such as CALL, and for a transaction that is read-only.
/// - The response waits for statements and transactions that began before the mark. After two seconds, we mark the key
///   and send the response.
/// - A stream or a file is sent as usual, and retries get response_not_kept.
/// - app().quit() does not wait for a key that could not be closed while the database was gone. That key stays in
///   progress, as after a crash.
///
/// Drogon's pool serves all waiting transactions before any waiting statement, so keyed requests could starve your
/// other requests. So if one of our transactions is already waiting for a connection, the next keyed request first
/// sends a plain statement. That puts it behind your waiting statements, and costs it one more round trip.
///
/// execSqlSync and futures work on the returned client, and the driver itself never blocks an event loop.
/// @return `client` itself if the request has no key, or if `client` is not the one that DrogonOptions::client returns
[[nodiscard]] inline drogon::orm::DbClientPtr db(const drogon::HttpRequestPtr& request,
                                                 drogon::orm::DbClientPtr client = drogon::app().getDbClient());

/// Calls a function once after the commit of a keyed request, and not after a rollback. The function must not block. In
/// a request without a key it runs at once, so call on_commit() after your statements have ended. See
/// BasicContext::on_commit.
inline void on_commit(const drogon::HttpRequestPtr& request, std::function<void()> call);

/// With own commits, marks the key before an effect that we cannot see, such as a call to a bank. If the request then
/// fails, its retry does not run the handler. Without own commits, there is nothing to mark.
/// @param then is called in any thread. If it gets false, the effect must not happen, because a retry may have taken
/// the key over.
inline void mark_effect(const drogon::HttpRequestPtr& request, const std::function<void(bool)>& then);

/// Marks the key from a coroutine: co_await idempotency::mark_effect(request).
/// @throws drogon::orm::Failure if the key cannot be marked. Then the effect must not happen.
inline on_drogon::Mark mark_effect(const drogon::HttpRequestPtr& request);

/// Keeps the response out of the database. Call it before you respond. See BasicContext::mark_one_time_secret.
inline void mark_one_time_secret(const drogon::HttpRequestPtr& request);

/// A key for a call to another service, which is the same in every retry. See BasicContext::key.
/// If the request has no Idempotency-Key, each call returns a new key.
[[nodiscard]] inline Uuid derived_key(const drogon::HttpRequestPtr& request, std::string_view purpose);

}  // namespace idempotency

#include "detail/drogon/protect.hpp"  // defines the functions that are declared above

#endif  // IDEMPOTENCY_DROGON_VERSION >= 10900
