// The service of ../protocol/README.md on Stage, with the routes for own commits on AtMostOnce. random_handlers.py uses
// it too, with four more actions. With RUN_STATEMENT=1, AtMostOnce gets a function instead of the pool. With SEALED=1,
// Stage gets IDEMPOTENCY_SECRET as its secret.
// Usage: stage_service CONNINFO
#include <libpq-fe.h>

#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <future>
#include <idempotency/adapters/at_most_once_httplib.hpp>
#include <idempotency/adapters/httplib.hpp>
#include <mutex>
#include <nlohmann/json.hpp>
#include <set>
#include <thread>

#include "../apps/cpp/event_lines.hpp"
#include "../apps/cpp/failover.hpp"
#include "../apps/cpp/script_bytes.hpp"

namespace {

using namespace idempotency;
using nlohmann::json;

void run_with_libpq(PGconn* connection, const std::string& sql) {
    const std::unique_ptr<PGresult, void (*)(PGresult*)> result(PQexec(connection, sql.c_str()), PQclear);
    if (const char* const sqlstate = PQresultErrorField(result.get(), PG_DIAG_SQLSTATE)) {
        throw Error(sqlstate, PQerrorMessage(connection));
    }
}

/// An AtMostOnce::RunStatement as simple as a user may write it, whose exceptions have no SQLSTATE.
std::string run_one_statement(Pool& pool, const std::string& sql, const std::string& parameter) {
    const Loan loan(pool);
    const char* const value = parameter.c_str();
    const std::unique_ptr<PGresult, void (*)(PGresult*)> result(
        PQexecParams(loan.connection, sql.c_str(), 1, nullptr, &value, nullptr, nullptr, 0), PQclear);
    if (PQresultStatus(result.get()) != PGRES_TUPLES_OK) {
        throw std::runtime_error(PQerrorMessage(loan.connection));
    }
    return PQgetvalue(result.get(), 0, 0);
}

/// The threads of the action "later". They have to end before the pool does.
std::vector<std::future<void>> late_work;
std::mutex late_work_mutex;

void run_later(ConnectionSource& pool, const json& statements) {
    const std::scoped_lock lock(late_work_mutex);
    late_work.push_back(std::async(std::launch::async, [&pool, statements] {
        for (const json& statement : statements) {
            pool.run([&](Transaction& own) { own.execute(statement["text"].get<std::string>()); });
        }
    }));
}

/// The middleware for the header Prepare. It takes a connection before the stage does, and lends only that one.
class EarlyConnection final : public ConnectionSource {
public:
    EarlyConnection(Pool& pool, const std::string& statement) : loan_(pool) {
        run_with_libpq(loan_.connection, statement);
    }
    ~EarlyConnection() override { PQclear(PQexec(loan_.connection, "RESET search_path")); }

    PGconn* acquire() override { return loan_.connection; }
    void release(PGconn*) noexcept override {}

private:
    Loan loan_;
};

/// Does the actions of the header Script.
struct Script {
    ConnectionSource& pool;
    const http::Request& request;
    BasicContext& context;
    Context* on_stage;  ///< null with AtMostOnce
    json results = json::array();

    /// @param inner the transaction of a step, or one of the handler. Null stands for that of the request.
    void run_all(const json& actions, Transaction* inner) {
        for (const json& action : actions) {
            if (on_stage != nullptr || !run_with_own_commits(action, inner)) {
                run(action["do"], action["text"], action["actions"], inner);
            }
        }
    }

    /// Uses the pool as any application does.
    /// @return false if the action is the same as on the stage
    bool run_with_own_commits(const json& action, Transaction* inner) {
        const std::string verb = action["do"];
        const std::set<std::string> with_connection{"sql", "query", "catch", "wrap", "commit", "rollback"};
        if (verb == "beside" || (inner == nullptr && with_connection.contains(verb))) {
            const Loan loan(pool);
            Transaction autocommit(loan.connection);
            json here = action;
            here["do"] = verb == "beside" ? "sql" : verb;
            run_all(json::array({here}), &autocommit);
        } else if (verb == "sql") {  // it can have several statements
            run_with_libpq(inner->native_handle(), action["text"]);
            if (inner->failure() == "08006") {
                throw Error("08006", "connection lost");
            }
        } else if (verb == "catch") {
            try {
                inner->execute(action["text"].get<std::string>());
            } catch (const Error&) {}
        } else if (verb == "later") {
            run_later(pool, action["actions"]);
        } else {
            return verb == "mark";  // the key has its mark already
        }
        return true;
    }

    void run(const std::string& verb, const std::string& text, const json& actions, Transaction* inner) {
        const auto transaction = [&]() -> Transaction& { return inner != nullptr ? *inner : on_stage->transaction(); };
        if (verb == "sql") {
            transaction().execute(text);
        } else if (verb == "query") {
            results.push_back(transaction().execute(text)[0][0].as<std::string>());
        } else if (verb == "take") {
            results.push_back(json::parse(request.body).at(text));
        } else if (verb == "catch") {  // only after an inner transaction can a handler go on
            try {
                Transaction::begin(transaction().native_handle()).execute_and_commit(text, {});
            } catch (const Error&) {}
        } else if (verb == "wrap") {
            try {
                transaction().execute(text);
            } catch (const Error&) {
                std::throw_with_nested(std::runtime_error("wrapped"));
            }
        } else if (verb == "commit" || verb == "rollback") {
            Transaction own = Transaction::begin(transaction().native_handle());
            run_all(actions, &own);
            if (verb == "commit") {
                own.commit();
            }
        } else if (verb == "hook") {
            context.on_commit([&source = pool, text] { source.run([&](Transaction& own) { own.execute(text); }, 0); });
        } else if (verb == "key") {
            results.push_back(context.key(text).to_string());
        } else if (verb == "step") {
            run_step(text, actions);
        } else if (verb == "ignore") {
            try {
                run_all(actions, inner);
            } catch (...) {}
        } else if (verb == "sleep") {
            std::this_thread::sleep_for(std::chrono::milliseconds(std::stoi(text)));
        } else if (verb == "beside") {
            on_stage->transaction().execute(text);
        } else if (verb == "later") {
            context.on_commit([&source = pool, actions] { run_later(source, actions); });
        } else if (verb == "queue") {
            transaction().queue(text);
        } else if (verb == "libpq") {
            run_with_libpq(transaction().native_handle(), text);
        } else if (verb == "outer") {  // uses the transaction of the request, although another one is open
            run_all(actions, nullptr);
        } else if (verb == "try") {  // adds the SQLSTATE of an error to the results
            try {
                run_all(actions, inner);
            } catch (const Error& error) {
                results.push_back(error.sqlstate());
            }
        } else {
            throw std::runtime_error(verb);
        }
    }

    void run_step(const std::string& name, const json& actions) {
        const std::string stored = on_stage->step(name, [&](Transaction& transaction) {
            Script step{pool, request, context, on_stage};
            step.run_all(actions, &transaction);
            return step.results.dump();
        });
        for (const json& result : json::parse(stored)) {
            results.push_back(result);
        }
    }
};

http::Response respond(Script script) {
    if (script.request.path().ends_with("secret")) {
        script.context.mark_one_time_secret();
    }
    const json given = json::parse(script.request.headers.get("Script").value());
    script.run_all(given["actions"], nullptr);
    http::Response response{
        given["status"], {}, given["body"].is_null() ? script.results.dump() : script_bytes::of_body(given["body"])};
    for (const json& header : given["headers"]) {
        response.headers.add(header[0], script_bytes::of_header(header[1]));
    }
    return response;
}

http::Response handle(Pool& pool, const http::Request& request, Context& context) {
    return respond({pool, request, context, &context});
}

std::variant<Actor, Problem> authenticate(const http::Request& request) {
    const std::optional<std::string_view> user = request.headers.get("User");
    const std::optional<std::string_view> tenant = request.headers.get("Tenant");
    return user ? Actor::of(*user, tenant) : Actor::guest(request.headers.get("Guest").value_or(""), tenant);
}

Operation operation_of(const std::string& route) {
    Operation operation{.action = "conformance." + route,
                        .keyed = true,
                        .key_required = route == "required",
                        .redirects = true,
                        .in_steps = route == "steps",
                        .allows_query = true,
                        .binary = true};
    if (route == "location") {
        operation.location = "/orders/{resource_id}";
    } else if (route == "ttl") {
        operation.ttl = std::chrono::days(30);
    } else if (route == "ignore" || route == "own_ignore") {
        operation.ignored_fields = {"/sent_at"};
    } else if (route == "listed" || route == "own") {
        operation.temporary_statuses = {410, 423, 503};
        operation.replay_cookies = {"basket", "theme"};
    } else if (route == "any/own") {
        operation.temporary_statuses = {500};
    }
    return operation;
}

bool is_set(const char* variable) {
    const char* const value = std::getenv(variable);
    return value != nullptr && *value != '\0';
}

/// @throws std::runtime_error if the stage is to seal but has no secret, because a test must not pass on plain rows
StageOptions sealed_on_demand(StageOptions options) {
    if (is_set("SEALED")) {
        options.secret = is_set("IDEMPOTENCY_SECRET") ? std::getenv("IDEMPOTENCY_SECRET")
                                                      : throw std::runtime_error("SEALED needs IDEMPOTENCY_SECRET");
    }
    return options;
}

HttplibHandler serve(const std::string& route, const Stage& usual_stage, Pool& pool) {
    const auto on = [route, &pool](const Stage& stage) {
        return HttplibAdapter(stage, authenticate).wrap(operation_of(route), std::bind_front(handle, std::ref(pool)));
    };
    return [on, usual = on(usual_stage), &pool](const httplib::Request& request, httplib::Response& response,
                                                const httplib::ContentReader& read) {
        if (request.has_header("Prepare")) {
            EarlyConnection early(pool, request.get_header_value("Prepare"));
            on(Stage(early, sealed_on_demand({})))(request, response, read);
        } else {
            usual(request, response, read);
        }
    };
}

AtMostOnce at_most_once_on(Pool& pool, const AtMostOnceOptions& options) {
    return is_set("RUN_STATEMENT") ? AtMostOnce(std::bind_front(run_one_statement, std::ref(pool)), options)
                                   : AtMostOnce(pool, options);
}

httplib::Server::Handler serve_at_most_once(const std::string& route, const AtMostOnce& once, Pool& pool) {
    const auto translate = [](const httplib::Request& request) { return detail::from_httplib(request, ""); };
    const auto on = [route, &once, translate](ConnectionSource& source) {
        return protect(
            once, operation_of(route), [translate](const auto& request) { return authenticate(translate(request)); },
            [translate, &source](const auto& request, auto& response, AtMostOnce::Context& context) {
                detail::send_to_httplib(respond({source, translate(request), context, nullptr}), response);
            });
    };
    return [on, usual = on(pool), &pool](const httplib::Request& request, httplib::Response& response) {
        if (request.has_header("Prepare")) {
            EarlyConnection early(pool, request.get_header_value("Prepare"));
            on(early)(request, response);
        } else {
            usual(request, response);
        }
    };
}

}  // namespace

int main(int count, char** arguments) {
    if (count != 2) {
        std::fputs("usage: stage_service CONNINFO\n", stderr);
        return 2;
    }
    // SIGTERM ends the program in the usual way, so the sanitizers can look for leaks.
    sigset_t end;
    sigemptyset(&end);
    sigaddset(&end, SIGTERM);
    pthread_sigmask(SIG_BLOCK, &end, nullptr);

    const PoolOptions options{.lock_timeout = std::chrono::seconds(2), .transaction_pooler = is_set("POOLER")};
    // To measure the defaults, the pools get no timeout at all, because both of them are ours.
    const std::optional<std::chrono::seconds> timeout = failover::seconds_in("LIBRARY_TIMEOUT");
    const std::string conninfo = arguments[1] + (timeout ? failover::tcp_timeouts() : "");
    Pool pool(conninfo, 4, options);
    const Stage for_anybody(
        pool, sealed_on_demand({.observer = &event_lines, .log_messages = true, .create_principals = true}));
    const Stage for_known(pool, sealed_on_demand({.observer = &event_lines, .log_messages = true}));
    const Stage for_any_key(
        pool, sealed_on_demand(
                  {.observer = &event_lines, .log_messages = true, .create_principals = true, .key_format = "text"}));
    Pool for_keys(conninfo, 2, options);  // AtMostOnce has a pool beside that of the application
    if (timeout) {
        pool.set_database_timeout(*timeout);
        for_keys.set_database_timeout(*timeout);
    }
    const AtMostOnce once = at_most_once_on(for_keys, {.log_messages = true, .observer = &event_lines});
    const AtMostOnce once_for_any_key = at_most_once_on(for_keys, {.key_format = "text", .log_messages = true});
    httplib::Server server;
    HttplibAdapter::configure(server, 64);
    failover::add_password_route(server);
    for (const std::string route :
         {"plain", "required", "secret", "location", "ttl", "known", "ignore", "steps", "listed"}) {
        server.Post("/" + route, serve(route, route == "known" ? for_known : for_anybody, pool));
    }
    for (const std::string route : {"plain", "steps"}) {
        server.Post("/any/" + route, serve(route, for_any_key, pool));
    }
    for (const std::string route : {"own", "own_ignore", "own_secret", "any/own"}) {
        server.Post("/" + route, serve_at_most_once(route, route == "any/own" ? once_for_any_key : once, pool));
    }
    std::printf("listening on http://127.0.0.1:%d\n", server.bind_to_any_port("127.0.0.1"));
    std::fflush(stdout);
    std::thread listening([&] { server.listen_after_bind(); });
    int signal = 0;
    sigwait(&end, &signal);
    server.stop();
    listening.join();
    late_work.clear();
}
