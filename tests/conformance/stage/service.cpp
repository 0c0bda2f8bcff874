// The service of ../protocol/README.md on the stage. random_handlers.py uses it too, with four more actions.
// Usage: stage_service CONNINFO
#include <libpq-fe.h>

#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <future>
#include <idempotency/adapters/httplib.hpp>
#include <mutex>
#include <nlohmann/json.hpp>
#include <thread>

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

/// The threads of the action "later". They have to end before the pool does.
std::vector<std::future<void>> late_work;
std::mutex late_work_mutex;

void run_later(Pool& pool, const json& statements) {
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
    Pool& pool;
    const http::Request& request;
    Context& context;
    json results = json::array();

    /// @param inner the transaction of a step, or one of the handler. Null stands for that of the request.
    void run_all(const json& actions, Transaction* inner) {
        for (const json& action : actions) {
            run(action["do"], action["text"], action["actions"], inner);
        }
    }

    void run(const std::string& verb, const std::string& text, const json& actions, Transaction* inner) {
        const auto transaction = [&]() -> Transaction& { return inner != nullptr ? *inner : context.transaction(); };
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
            context.transaction().execute(text);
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
        const std::string stored = context.step(name, [&](Transaction& transaction) {
            Script step{pool, request, context};
            step.run_all(actions, &transaction);
            return step.results.dump();
        });
        for (const json& result : json::parse(stored)) {
            results.push_back(result);
        }
    }
};

http::Response handle(Pool& pool, const http::Request& request, Context& context) {
    if (request.path() == "/secret") {
        context.mark_one_time_secret();
    }
    const json given = json::parse(request.headers.get("Script").value());
    Script script{pool, request, context};
    script.run_all(given["actions"], nullptr);
    http::Response response{
        given["status"], {}, given["body"].is_null() ? script.results.dump() : script_bytes::of_body(given["body"])};
    for (const json& header : given["headers"]) {
        response.headers.add(header[0], script_bytes::of_header(header[1]));
    }
    return response;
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
    } else if (route == "ignore") {
        operation.ignored_fields = {"/sent_at"};
    } else if (route == "listed") {
        operation.temporary_statuses = {410, 423, 503};
        operation.replay_cookies = {"basket", "theme"};
    }
    return operation;
}

HttplibHandler serve(const std::string& route, const Stage& usual_stage, Pool& pool) {
    const auto on = [route, &pool](const Stage& stage) {
        return HttplibAdapter(stage, authenticate).wrap(operation_of(route), std::bind_front(handle, std::ref(pool)));
    };
    return [on, usual = on(usual_stage), &pool](const httplib::Request& request, httplib::Response& response,
                                                const httplib::ContentReader& read) {
        if (request.has_header("Prepare")) {
            EarlyConnection early(pool, request.get_header_value("Prepare"));
            on(Stage(early))(request, response, read);
        } else {
            usual(request, response, read);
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

    const char* const pooler = std::getenv("POOLER");
    const bool has_pooler = pooler != nullptr && *pooler != '\0';
    Pool pool(arguments[1], 4, {.lock_timeout = std::chrono::seconds(2), .transaction_pooler = has_pooler});
    const Stage for_anybody(pool, {.log_messages = true, .create_principals = true});
    const Stage for_known(pool, {.log_messages = true});
    const Stage for_any_key(pool, {.log_messages = true, .create_principals = true, .key_format = "text"});
    httplib::Server server;
    HttplibAdapter::configure(server, 64);
    for (const std::string route :
         {"plain", "required", "secret", "location", "ttl", "known", "ignore", "steps", "listed"}) {
        server.Post("/" + route, serve(route, route == "known" ? for_known : for_anybody, pool));
    }
    for (const std::string route : {"plain", "steps"}) {
        server.Post("/any/" + route, serve(route, for_any_key, pool));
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
