// Idempotency-Key for a service on Drogon, with its own DbClient. Link idempotency::protocol. See docs/drogon.md.
//
//     idempotency::DrogonOptions options;
//     options.service.atomic = false;  // your handlers keep their own commits
//     idempotency::protect([](const HttpRequestPtr& request) { return idempotency::Actor::of(user_of(request)); }, options);
//
// In a handler, idempotency::db(request) takes the place of app().getDbClient().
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

/// Says who has sent a request. It is called after the filters of the route and your earlier advices, in the event
/// loop, so it must not block.
/// The key of an Actor without a principal has no effect. A Problem is sent as the response. An exception goes to Drogon's
/// exception handler.
using DrogonSender = std::function<std::variant<Actor, Problem>(const drogon::HttpRequestPtr&)>;

struct DrogonOptions {
    /// Changes the operation of a request, for example its ttl or atomic. Set keyed to false to leave the request alone.
    /// At first the action is the method and the pattern of the route, a key is optional, and queries and binary responses
    /// are allowed. A redirect is always a success. With in_steps or a statement, the request gets a 500.
    std::function<void(const drogon::HttpRequestPtr&, Operation&)> describe = {};
    /// Returns the client for PostgreSQL that the handlers use. It must not be a fast one.
    std::function<drogon::orm::DbClientPtr()> client = [] { return drogon::app().getDbClient(); };
    /// The deadline also ends a request whose handler never responds. With own commits, it limits only our waits for a connection.
    /// Set its members one by one, as in the example above. With `.service = {.atomic = false}` you replace this whole
    /// default, and get no deadline unless you name one.
    /// is_binary, commits_with_query and transaction_without_key are ignored.
    protocol::Options service = {.deadline = std::chrono::seconds(30)};
};

#if IDEMPOTENCY_DROGON_HAS_MIDDLEWARES
/// Name it last among the filters and middlewares of a route, and those before it run only once for a keyed request. It needs protect().
/// Without it, they run again for each attempt, so one that changes the request or writes a row does so twice. A
/// refusal in the second run passes the earlier middlewares twice.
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
/// We store the response of your handler. Your middlewares then change it once, for the first request and for each
/// replay. An exception of a handler goes to Drogon's exception handler, whose error response rolls the request back.
/// setClientMaxBodySize limits the body, and DrogonOptions::describe can set a lower Operation::body_limit.
/// @throws ProgramError if the header of the options is not the name of one, or their key_format is unknown
inline void protect(DrogonSender sender, DrogonOptions options = {});

/// The database for a handler. In a keyed request, its statements run in the transaction of the key. With own commits, they
/// commit as usual, and the first write marks the key. Call it before you respond.
///
/// **In one transaction:**
/// - A transaction of the handler is a savepoint. That costs one round trip, and its rollback costs another. You can
///   respond in its commit callback. Its setTimeout has no effect, and the timeout of the client counts.
/// - SET LOCAL or set_config(..., true) outside of your transactions lasts for the request, and costs two more round
///   trips. In a transaction it costs three. Deferred triggers do not run with a role that you set.
/// - The response waits for your open statements and transactions. Work that begins after that waits for the commit,
///   and then uses the pool. It fails after an error response. A later call of db() can belong to the next attempt.
///
/// **With own commits:**
/// - The handler can go on after a failed statement, and has no deadline. After a failed statement and without a mark,
///   no response is stored, so the retry runs.
/// - Before the mark, a statement costs five round trips if it only reads, and seven if it writes. After the mark, each
///   one costs what it does without a key.
/// - The service opens one more connection when it first has to mark a key apart from a transaction: for mark_effect(),
///   a statement such as CALL, or a transaction that is read-only, has another role, or is stricter than READ
///   COMMITTED.
/// - The response waits for statements and transactions that began before the mark. After two seconds, we mark the key
///   and send the response.
/// - A stream or a file is sent as usual, and retries get response_not_kept.
/// - app().quit() does not wait for a key that could not be closed while the database was gone. That key stays in
///   progress, as after a crash.
///
/// Drogon lends a free connection to waiting transactions first. So while one of our transactions is waiting, the next
/// ones wait among your statements, which costs each of them one more round trip.
///
/// execSqlSync and futures work on the result, and the driver itself never blocks an event loop.
/// @return the client itself for a request without a key, and if it is not the one of DrogonOptions::client
[[nodiscard]] inline drogon::orm::DbClientPtr db(const drogon::HttpRequestPtr& request,
                                                 drogon::orm::DbClientPtr client = drogon::app().getDbClient());

/// Calls a function once after the commit of a keyed request, and not after a rollback. It must not block. See BasicContext::on_commit.
/// Without a key it is called at once, so call this after your statements have ended.
inline void on_commit(const drogon::HttpRequestPtr& request, std::function<void()> call);

/// With own commits, says that an effect follows which we cannot see, such as a call to a bank. After a failure, the retry then does
/// not run. Otherwise it does nothing.
/// @param then is called in any thread. After false, the effect must not happen, since a retry may have taken the key over.
inline void mark_effect(const drogon::HttpRequestPtr& request, const std::function<void(bool)>& then);

/// Marks the key from a coroutine: co_await idempotency::mark_effect(request).
/// @throws drogon::orm::Failure if the key cannot be marked. Then the effect must not happen.
inline on_drogon::Mark mark_effect(const drogon::HttpRequestPtr& request);

/// Keeps the response out of the database. Call it before you respond. See BasicContext::mark_one_time_secret.
inline void mark_one_time_secret(const drogon::HttpRequestPtr& request);

/// A key for a call to another service, which is the same in every retry. See BasicContext::key.
/// Without an Idempotency-Key, each call returns a new one.
[[nodiscard]] inline Uuid derived_key(const drogon::HttpRequestPtr& request, std::string_view purpose);

}  // namespace idempotency

#include "detail/drogon/protect.hpp"  // the definitions

#endif  // the version of Drogon
