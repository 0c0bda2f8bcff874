// The service of tests/conformance/protocol/README.md on Drogon, with more actions and routes for the tests beside it.
// It listens on a free port of 127.0.0.1, with one thread for all requests.
#include <drogon/drogon.h>

#include <atomic>
#include <idempotency/adapters/drogon.hpp>
#include <iostream>
#include <sstream>

#if __has_include(<drogon/RequestStream.h>)
#include <drogon/RequestStream.h>
#endif

#include "../conformance/apps/cpp/event_lines.hpp"
#include "../conformance/apps/cpp/script_bytes.hpp"

namespace {

using drogon::app;
using drogon::HttpRequestPtr;
using drogon::HttpResponse;
using drogon::HttpResponsePtr;
using drogon::Task;
using drogon::orm::DbClientPtr;
using drogon::orm::DrogonDbException;
using drogon::orm::Result;
using Reply = std::function<void(const HttpResponsePtr&)>;
using TransactionPtr = std::shared_ptr<drogon::orm::Transaction>;

DbClientPtr pool;
std::size_t connections = 0;
const std::string insert = "INSERT INTO conformance.effects VALUES ($1)";

DbClientPtr db(const HttpRequestPtr& request) { return idempotency::db(request, pool); }

/// Does not wait for the result.
void send(const DbClientPtr& client, const std::string& sql) {
    client->execSqlAsync(
        sql, [](const Result&) {}, [](const DrogonDbException&) {});
}

/// Drogon can put a lost connection back into its pool, and the next statement on it fails.
void send_with_retry(const DbClientPtr& client, const std::string& sql) {
    client->execSqlAsync(
        sql, [](const Result&) {}, [client, sql](const DrogonDbException&) { send(client, sql); });
}

/// Drops a transaction, and waits for its commit callback.
struct Commit : drogon::CallbackAwaiter<bool> {
    explicit Commit(TransactionPtr& ending) : transaction(ending) {}

    void await_suspend(std::coroutine_handle<> handle) {
        const TransactionPtr last = std::exchange(transaction, nullptr);
        last->setCommitCallback([this, handle](bool has_committed) {
            is_dropped.wait(false);
            setValue(has_committed);
            handle.resume();
        });
        is_dropped = true;
    }

    TransactionPtr& transaction;
    /// Never blocks. The count of references orders the threads too, but the thread sanitizer does not see it
    /// inside of Drogon.
    std::atomic<bool> is_dropped = false;
};

struct Handler {
    HttpRequestPtr request;
    Json::Value results{Json::arrayValue};
    int caught = 0;

    Task<> run(const Json::Value& actions, DbClientPtr client) {
        for (const Json::Value& action : actions) {
            co_await act(action, client);
        }
    }

    Task<> act(const Json::Value& action, DbClientPtr client) {
        const std::string verb = action["do"].asString();
        const std::string text = action["text"].asString();
        if (verb == "sql") {
            co_await client->execSqlCoro(text);
        } else if (verb == "query") {
            const Result rows = co_await client->execSqlCoro(text);
            results.append(rows[0][0].as<std::string>());
        } else if (verb == "catch") {
            try {
                co_await client->execSqlCoro(text);
            } catch (const DrogonDbException&) {
                ++caught;
                results.append("caught");
            }
        } else if (verb == "commit" || verb == "rollback") {
            co_await in_transaction(action, client);
        } else if (verb == "outside") {  // of the handler's own transaction
            co_await run(action["actions"], db(request));
        } else if (verb == "beside") {
            co_await db(request)->execSqlCoro(text);
        } else if (verb == "ignore") {
            try {
                co_await run(action["actions"], client);
            } catch (...) {}
        } else if (verb == "mark") {
            co_await idempotency::mark_effect(request);
        } else if (verb == "later") {
            request->attributes()->insert("later", action["actions"]);
        } else if (verb == "sleep") {
            co_await drogon::sleepCoro(trantor::EventLoop::getEventLoopOfCurrentThread(), std::stod(text) / 1000);
        } else {
            act_at_once(verb, text, client);
        }
    }

    Task<> in_transaction(const Json::Value& action, DbClientPtr client) {
        TransactionPtr transaction = co_await client->newTransactionCoro();
        const int caught_before = caught;
        co_await run(action["actions"], transaction);
        const bool has_failed = caught > caught_before;  // then Drogon never calls the commit callback
        if (action["do"] == "rollback") {
            transaction->rollback();
        } else if (action["text"] == "wait") {
            const bool has_committed = co_await Commit(transaction);
            results.append(has_committed ? "committed" : "not committed");
        } else if (request->path().starts_with("/own") && action["text"].asString().empty() && !has_failed) {
            const bool has_committed = co_await Commit(transaction);
            if (!has_committed) {
                throw std::runtime_error("not committed");
            }
        }
    }

    void act_at_once(const std::string& verb, const std::string& text, const DbClientPtr& client) {
        if (verb == "send") {
            send(client, text);
        } else if (verb == "hook") {
            idempotency::on_commit(request, [own = request, text] { send_with_retry(db(own), text); });
        } else if (verb == "key") {
            results.append(idempotency::derived_key(request, text).to_string());
        } else if (verb == "throw_status") {
            throw std::runtime_error("status " + text);
        } else {
            throw std::runtime_error(verb);
        }
    }
};

HttpResponsePtr response_of(const Json::Value& script, const Json::Value& results, bool is_custom) {
    const HttpResponsePtr response = HttpResponse::newHttpResponse();
    if (!is_custom) {
        response->setStatusCode(static_cast<drogon::HttpStatusCode>(script["status"].asInt()));
    } else {
        response->setCustomStatusCode(script["status"].asInt());
    }
    Json::StreamWriterBuilder compact;
    compact["indentation"] = "";
    response->setBody(script["body"].isNull() ? Json::writeString(compact, results)
                                              : script_bytes::of_body(script["body"].asString()));
    for (const Json::Value& header : script["headers"]) {
        const std::string name = header[0].asString();
        const std::string value = script_bytes::of_header(header[1].asString());
        if (name == "Content-Type") {
            response->setContentTypeString(value);
        } else if (name == "Set-Cookie") {
            response->addCookie(value.substr(0, value.find('=')), value.substr(value.find('=') + 1));
        } else {
            const std::string before = response->getHeader(name);
            response->addHeader(name, before.empty() ? value : before + ", " + value);
        }
    }
    return response;
}

Task<HttpResponsePtr> run_script(HttpRequestPtr request) {
    Json::Value script;
    std::istringstream(request->getHeader("Script")) >> script;
    if (request->path().ends_with("secret")) {
        idempotency::mark_one_time_secret(request);
    }
    Handler handler{request};
    co_await handler.run(script["actions"], db(request));
    co_return response_of(script, handler.results, !request->getHeader("Custom-Status").empty());
}

drogon::AsyncTask run_later(HttpRequestPtr request) {
    const auto actions = request->attributes()->get<Json::Value>("later");
    Handler handler{request};
    co_await handler.run(actions, db(request));
}

/// Responds when the pool has all of its connections, so all earlier work has ended.
Task<HttpResponsePtr> drain(HttpRequestPtr) {
    // Drogon serves waiting transactions before waiting statements.
    co_await pool->execSqlCoro("SELECT");
    std::vector<TransactionPtr> all;
    while (all.size() < connections) {
        all.push_back(co_await pool->newTransactionCoro());
    }
    co_return HttpResponse::newHttpResponse();
}

HttpResponsePtr with_status(int status) {
    const HttpResponsePtr response = HttpResponse::newHttpJsonResponse(Json::Value(Json::objectValue));
    response->setStatusCode(static_cast<drogon::HttpStatusCode>(status));
    return response;
}

/// Refuses a request that it has seen, as a rate limit can.
class RefuseSeen : public drogon::HttpFilter<RefuseSeen, false> {
public:
    void doFilter(const HttpRequestPtr& request, drogon::FilterCallback&& refuse,
                  drogon::FilterChainCallback&& pass) override {
        if (request->attributes()->find("seen")) {
            return refuse(with_status(422));
        }
        request->attributes()->insert("seen", true);
        pass();
    }
};

/// The same, but it marks the key before it refuses.
class MarkAndRefuse : public drogon::HttpFilter<MarkAndRefuse, false> {
public:
    void doFilter(const HttpRequestPtr& request, drogon::FilterCallback&& refuse,
                  drogon::FilterChainCallback&& pass) override {
        if (request->attributes()->find("seen")) {
            return idempotency::mark_effect(request, [refuse](bool) { refuse(with_status(422)); });
        }
        request->attributes()->insert("seen", true);
        pass();
    }
};

void add_route(const std::string& path, std::function<void(const HttpRequestPtr&, const Reply&)> handler,
               const auto&... filters) {
    app().registerHandler(path, [handler](const HttpRequestPtr& request, Reply&& reply) { handler(request, reply); },
                          {filters...});
}

void add_script_route(const std::string& path, const auto&... filters) {
    app().registerHandler(path, [](HttpRequestPtr request) { return run_script(std::move(request)); }, {filters...});
}

/// Writes an order, and then responds.
void order(const HttpRequestPtr& request, const Reply& reply, const HttpResponsePtr& response) {
    db(request)->execSqlAsync(
        insert, [reply, response](const Result&) { reply(response); },
        [reply](const DrogonDbException&) { reply(with_status(500)); }, "order");
}

HttpResponsePtr streamed_receipt() {
    return HttpResponse::newStreamResponse([rest = std::string("receipt")](char* buffer, std::size_t size) mutable {
        const std::size_t taken = buffer == nullptr ? 0 : rest.copy(buffer, size);
        rest.erase(0, taken);
        return taken;
    });
}

void add_routes_with_callbacks() {
    add_route("/health", [](const auto&, const Reply& reply) { reply(with_status(200)); });
    add_route("/silent", [](const auto& request, const Reply&) { *db(request) << insert << "order"; });
    app().registerFilter(std::make_shared<RefuseSeen>());
    add_route(
        "/filtered", [](const auto&, const Reply& reply) { reply(with_status(201)); }, RefuseSeen::classTypeName());
    app().registerFilter(std::make_shared<MarkAndRefuse>());
    add_script_route("/own_filtered", MarkAndRefuse::classTypeName());
    add_route("/commit-callback", [](const auto& request, const Reply& reply) {
        *db(request)->newTransaction([reply](bool ok) { reply(with_status(ok ? 201 : 500)); }) << insert << "order";
    });
    add_route("/rollback-after-response", [](const auto& request, const Reply& reply) {
        const TransactionPtr transaction = db(request)->newTransaction();
        transaction->execSqlSync(insert, "order");
        reply(with_status(201));
        transaction->rollback();
    });
    add_route("/late", [](const auto& request, const Reply& reply) {
        const DbClientPtr client = db(request);
        reply(with_status(std::stoi(request->getParameter("status"))));
        try {
            client->execSqlSync(insert, "statement");
        } catch (const DrogonDbException&) {
            pool->execSqlSync(insert, "refused");
        }
        *client->newTransaction() << insert << "transaction";
    });
    for (const char* path : {"/stream", "/own_stream"}) {
        add_route(path, [](const auto& request, const Reply& reply) { order(request, reply, streamed_receipt()); });
    }
    add_route("/own_custom", [](const auto& request, const Reply& reply) {
        // Drogon would read a small file into the body, so this one is the program itself.
        const HttpResponsePtr response = request->getHeader("Body") == "file"
                                             ? HttpResponse::newFileResponse("/proc/self/exe", 0, 300'000, false)
                                             : streamed_receipt();
        response->setCustomStatusCode(std::stoi(request->getHeader("Custom-Status")));
        order(request, reply, response);
    });
    add_route("/own_parallel", [](const auto& request, const Reply& reply) {
        const auto commits = std::make_shared<std::atomic<int>>(0);
        const auto count = [commits, reply](bool has_committed) {
            if (!has_committed || ++*commits == 2) {
                reply(with_status(has_committed ? 201 : 500));
            }
        };
        for (const TransactionPtr& transaction :
             {db(request)->newTransaction(count), db(request)->newTransaction(count)}) {
            transaction->execSqlSync("SET TRANSACTION ISOLATION LEVEL " + request->getHeader("Isolation"));
            transaction->execSqlSync(insert, "order");
        }
    });
    add_route("/own_silent", [](const auto&, const Reply&) {});
    add_route("/own_effect", [](const auto& request, const Reply& reply) {
        idempotency::mark_effect(request, [reply](bool is_marked) { reply(with_status(is_marked ? 502 : 500)); });
    });
    add_route("/own_blocking", [](const auto& request, const Reply& reply) {
        db(request)->newTransaction()->execSqlSync(insert, "transaction");
        db(request)->execSqlSync(insert, "statement");
        reply(with_status(500));
    });
    add_route("/own_open", [](const auto& request, const Reply& reply) {
        const TransactionPtr transaction = db(request)->newTransaction();
        *transaction << "SELECT conformance.gate()";
        *transaction << insert << "order";
        reply(HttpResponse::newRedirectionResponse("/orders/1", drogon::k303SeeOther));
    });
    add_route("/client", [](const auto& request, const Reply& reply) {
        const auto is_like_pool = [](const DbClientPtr& client) {
            return client->type() == pool->type() && client->connectionInfo() == pool->connectionInfo();
        };
        reply(with_status(is_like_pool(db(request)) ? 201 : 500));
    });
    add_route("/parameters", [](const auto& request, const Reply& reply) {
        db(request)->execSqlAsync(
            "SELECT ROW($1::int2, $2::int4, $3::int8, $4::float8, $5::bool, $6::text, $7::text, $8::bytea)::text",
            [reply](const Result& rows) { reply(HttpResponse::newHttpJsonResponse(rows[0][0].as<std::string>())); },
            [reply](const DrogonDbException&) { reply(with_status(500)); }, short{-2}, 70'000, std::int64_t{1} << 40,
            1.5, true, "", nullptr, std::vector<char>{'\0', 'a'});
    });
}

/// Changes the JSON of a response in place.
void count_in(const HttpResponsePtr& response, const char* member) {
    Json::Value& count = (*response->getJsonObject())[member];
    count = count.asInt() + 1;
}

#if __has_include(<drogon/RequestStream.h>)
/// Wraps the body, and says in a header how often it has seen the request.
class Envelope : public drogon::HttpMiddleware<Envelope, false> {
public:
    void invoke(const HttpRequestPtr& request, drogon::MiddlewareNextCallback&& next, Reply&& reply) override {
        request->attributes()->insert("runs", request->attributes()->get<int>("runs") + 1);
        next([request, reply](const HttpResponsePtr& response) {
            response->setBody(R"({"data":)" + std::string(response->body()) + '}');
            response->addHeader("Runs", std::to_string(request->attributes()->get<int>("runs")));
            reply(response);
        });
    }
};

class CountInJson : public drogon::HttpMiddleware<CountInJson, false> {
public:
    void invoke(const HttpRequestPtr&, drogon::MiddlewareNextCallback&& next, Reply&& reply) override {
        next([reply](const HttpResponsePtr& response) {
            count_in(response, "middleware");
            reply(response);
        });
    }
};

void upload(const HttpRequestPtr& request, drogon::RequestStreamPtr&& stream, Reply&& reply) {
    const auto skip = [](const char*, std::size_t) {};
    const auto finish = [request, reply](const std::exception_ptr&) { order(request, reply, with_status(201)); };
    stream->setStreamReader(drogon::RequestStreamReader::newReader(skip, finish));
}

/// These routes need more than Drogon 1.9.0.
void add_routes_of_newest_drogon() {
    app().registerMiddleware(std::make_shared<Envelope>()).registerMiddleware(std::make_shared<CountInJson>());
    for (const std::string prefix : {"/", "/own_"}) {
        add_script_route(prefix + "envelope", Envelope::classTypeName());
        add_script_route(prefix + "once", Envelope::classTypeName(), "idempotency::DrogonMiddleware");
        app().registerHandler(prefix + "upload", &upload);
        add_route(prefix + "async_stream", [](const auto& request, const Reply& reply) {
            order(request, reply, HttpResponse::newAsyncStreamResponse([](drogon::ResponseStreamPtr stream) {
                      stream->send("receipt");
                      stream->close();
                  }));
        });
    }
    add_route(
        "/json", [](const auto& request, const Reply& reply) { order(request, reply, with_status(201)); },
        CountInJson::classTypeName());
    app().enableRequestStream(std::getenv("REQUEST_STREAMS") != nullptr);
}
#else
void add_routes_of_newest_drogon() {}
#endif

/// Registers advices after protect(), as a plugin does.
void add_advices() {
    app().registerPostHandlingAdvice([](const HttpRequestPtr& request, const HttpResponsePtr& response) {
        if (!request->getHeader("Advices").empty()) {
            count_in(response, "after_handler");
        }
    });
    app().registerPreSendingAdvice([](const HttpRequestPtr& request, const HttpResponsePtr& response) {
        if (!request->getHeader("Advices").empty()) {
            count_in(response, "before_sending");
        }
        if (request->attributes()->find("later")) {
            run_later(request);
        }
    });
}

/// The server makes a response of an exception with the message "status" and a number.
void set_exception_handler() {
    app().setExceptionHandler([](const std::exception& error, const HttpRequestPtr&, Reply&& reply) {
        const std::string message = error.what();
        reply(with_status(message.starts_with("status ") ? std::stoi(message.substr(message.find(' '))) : 500));
    });
}

void describe(const HttpRequestPtr& request, idempotency::Operation& operation) {
    const std::string route = request->path().substr(1);
    if (!request->getHeader("Throw").empty()) {
        throw std::runtime_error("no operation");
    }
    operation.action = "conformance." + route;
    operation.key_required = route == "required";
    operation.in_steps = route == "steps";
    if (route.starts_with("own")) {
        operation.atomic = false;
    }
    operation.redirects = false;  // a redirect has to commit anyway
    if (route == "location") {
        operation.location = "/orders/{resource_id}";
    } else if (route == "ttl") {
        operation.ttl = std::chrono::days(30);
    } else if (route == "ignore" || route == "own_ignore") {
        operation.ignored_fields = {"/sent_at"};
    } else if (route == "any/plain") {
        operation.atomic = true;
    } else if (route == "any/own") {
        operation.temporary_statuses = {500};
    } else if (route == "listed" || route == "own") {
        operation.temporary_statuses = {410, 423, 503};
        operation.replay_cookies = {"basket", "theme"};
    }
}

idempotency::Actor sender(const HttpRequestPtr& request) {
    const std::string& user = request->getHeader("User");
    if (user == "banned") {
        throw std::runtime_error("status 403");
    }
    std::optional<std::string_view> tenant;
    if (!request->getHeader("Tenant").empty()) {
        tenant = request->getHeader("Tenant");
    }
    return user.empty() ? idempotency::Actor::guest(request->getHeader("Guest"), tenant)
                        : idempotency::Actor::of(user, tenant);
}

/// The service calls idempotency::protect once for each set of options.
enum class Instance { usual, known_principals, any_key };

Instance instance_of(const std::string& path) {
    if (path.starts_with("/any/")) {
        return Instance::any_key;
    }
    return path == "/known" ? Instance::known_principals : Instance::usual;
}

void protect(Instance instance, const idempotency::protocol::Options& service) {
    const auto describe_own = [instance](const HttpRequestPtr& request, idempotency::Operation& operation) {
        describe(request, operation);
        operation.keyed = instance_of(request->path()) == instance;
    };
    idempotency::DrogonOptions options{.describe = describe_own, .client = [] { return pool; }, .service = service};
    if (const char* const header = std::getenv("KEY_HEADER")) {
        options.service.header = header;
    }
    idempotency::protect(sender, options);
}

}  // namespace

int main(int argc, char** argv) {
    if (argc != 4) {
        std::cerr << "usage: service CONNINFO CONNECTIONS DEADLINE\n";
        return 2;
    }
    connections = std::stoul(argv[2]);
    pool = drogon::orm::DbClient::newPgClient(argv[1], connections);
    if (const char* const seconds = std::getenv("POOL_TIMEOUT")) {
        pool->setTimeout(std::stod(seconds));
    }
    for (const char* path : {"/plain", "/required", "/secret", "/location", "/ttl", "/known", "/ignore", "/steps",
                             "/listed", "/own", "/own_ignore", "/own_secret", "/any/plain", "/any/own"}) {
        add_script_route(path);
    }
    app().registerHandler("/drain", [](HttpRequestPtr request) { return drain(std::move(request)); });
    add_routes_with_callbacks();
    add_routes_of_newest_drogon();
    set_exception_handler();
    const std::chrono::milliseconds deadline(std::stoi(argv[3]));
    protect(Instance::usual, {.observer = &event_lines, .deadline = deadline, .atomic = true});
    protect(Instance::known_principals, {.deadline = deadline, .create_principals = false, .atomic = true});
    protect(Instance::any_key, {.deadline = deadline, .key_format = "text"});
    add_advices();
    app().registerBeginningAdvice([] {
        app().getLoop()->queueInLoop(
            [] { std::cout << "listening on http://" << app().getListeners().at(0).toIpPort() << std::endl; });
    });
    trantor::Logger::setOutputFunction([](const char* line, std::uint64_t size) { std::fwrite(line, 1, size, stderr); },
                                       [] {});
    app().setIdleConnectionTimeout(0);  // by default, a client that waits for a minute is disconnected
    app().setLogLevel(trantor::Logger::kWarn).setThreadNum(1).addListener("127.0.0.1", 0).run();
    // As Drogon does for its own clients. Otherwise a transaction that is just ending can drop the last reference
    // in the pool's thread, which then aborts as it joins itself.
    pool->closeAll();
    pool.reset();
}
