// The service of tests/conformance/protocol/README.md on libpqxx and cpp-httplib, with more actions for
// the files *_test.py.
// /bare runs the same scripts on pqxx::work, without the library. Usage: service CONNINFO
#include <idempotency/adapters/libpqxx_httplib.hpp>

#include <dlfcn.h>
#include <sys/resource.h>

#include <cstdio>
#include <fstream>
#include <map>
#include <nlohmann/json.hpp>
#include <thread>

#include "../conformance/apps/cpp/event_lines.hpp"
#include "../conformance/apps/cpp/failover.hpp"
#include "../conformance/apps/cpp/script_bytes.hpp"
#include "hooks.hpp"
#include "pool.hpp"

namespace {

void close_connection(pqxx::connection& connection) {
#if PQXX_VERSION_MAJOR >= 7
    connection.close();
#else
    connection.disconnect();
#endif
}

namespace libpqxx = idempotency::libpqxx;
using nlohmann::json;
using Borrow = std::function<std::shared_ptr<pqxx::connection>()>;

template <typename... Arguments>
constexpr bool work_takes = std::constructible_from<libpqxx::Work, pqxx::connection&, Arguments...> ==
                            std::constructible_from<pqxx::work, pqxx::connection&, Arguments...>;
static_assert(work_takes<> && work_takes<const char*> && work_takes<std::string> && work_takes<std::string_view>);
#if PQXX_VERSION_MAJOR >= 8
static_assert(work_takes<pqxx::sl> && work_takes<const char*, pqxx::sl>);
#endif

/// Writes an effect with COPY.
void import_effect(const std::string& name, pqxx::transaction_base& transaction) {
#if PQXX_VERSION_MAJOR >= 7
    auto stream = pqxx::stream_to::raw_table(transaction, "conformance.effects");
#else
    pqxx::stream_to stream(transaction, "conformance.effects");
#endif
    stream << std::make_tuple(name);
    stream.complete();
}

/// Reads the effects with COPY.
int count_effects(pqxx::transaction_base& transaction) {
    int count = 0;
#if PQXX_VERSION_MAJOR >= 7
    for ([[maybe_unused]] const auto& row : transaction.stream<std::string>("SELECT name FROM conformance.effects")) {
        ++count;
    }
#else
    pqxx::stream_from stream(transaction, "conformance.effects");
    for (std::tuple<std::string> row; stream >> row;) {
        ++count;
    }
    stream.complete();
#endif
    return count;
}

/// Sends SQL through the function with this name. The other actions call exec through a base class.
template <typename Work>
void send_through(const std::string& function, Work& work, const std::string& sql) {
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
    const std::map<std::string, std::function<void()>> calls {
        {"exec", [&] { work.exec(sql); }}, {"exec0", [&] { work.exec0(sql); }},
            {"exec1", [&] { work.exec1(sql + "; SELECT 1"); }}, {"exec_n", [&] { work.exec_n(0, sql); }},
            {"exec_params", [&] { work.exec_params(sql); }}, {"exec_params0", [&] { work.exec_params0(sql); }},
            {"exec_params_n", [&] { work.exec_params_n(0, sql); }},
#if PQXX_VERSION_MAJOR >= 7
            {"exec with a description", [&] { work.exec(sql.c_str(), std::string_view("checkout")); }},
            {"exec with a view", [&] { work.exec(std::string_view(sql)); }},
            {"exec with parameters", [&] { work.exec(sql, pqxx::params{}); }},
            {"exec with braces", [&] {
                 work.exec(sql + " $1::integer + $2", {1, 2});
             }},
#endif
    };
#pragma GCC diagnostic pop
    calls.at(function)();
}

/// Collects the tasks of the action "later", and starts their threads when the library has finished the request.
struct LateWork {
    ~LateWork() {
        for (std::function<void()>& task : std::exchange(of_this_thread, {})) {
            std::thread(std::move(task)).detach();
        }
    }

    static inline thread_local std::vector<std::function<void()>> of_this_thread;
};

/// For the action "shortage": what the pool does in place of its next loan to this thread.
struct Shortage {
    static std::shared_ptr<pqxx::connection> borrow(Pool& pool) {
        const std::string kind = std::exchange(of_this_thread, "");
        if (kind == "full server") {
            throw pqxx::broken_connection("too many clients");
        }
        if (kind == "exception") {
            throw std::runtime_error("the pool is empty");
        }
        if (kind == "null") {
            return nullptr;
        }
        const std::shared_ptr<pqxx::connection> loan = pool.borrow();
        if (kind == "lost") {
            const std::string pid = std::to_string(loan->backendpid());
            pqxx::nontransaction(*pool.borrow()).exec("SELECT pg_terminate_backend(" + pid + ", 60000)");
        }
        return loan;
    }

    static inline thread_local std::string of_this_thread;
};

/// One run of a script. A statement outside of a transaction gets one of its own.
template <typename Work>
class Script {
public:
    Script(Borrow borrow, Pool& pool, const httplib::Request& request)
        : borrow_(std::move(borrow)), pool_(pool), request_(request) {}
    Script(const libpqxx::Database& database, Pool& pool, const httplib::Request& request)
        : borrow_([&database] { return database.borrow(); }), database_(&database), pool_(pool), request_(request) {}

    void respond(httplib::Response& response) {
        const json script = json::parse(request_.get_header_value("Script"));
        run(script["actions"], nullptr);
        response.status = script["status"];
        for (const json& header : script["headers"]) {
            add_last(response.headers, header[0], script_bytes::of_header(header[1]));
        }
        response.body = script["body"].is_null() ? results_.dump() : script_bytes::of_body(script["body"]);
    }

private:
    /// httplib 0.18 would send a new header before those of the same name.
    static void add_last(httplib::Headers& headers, const std::string& name, std::string value) {
        auto line = headers.emplace(name, value);
        for (auto next = std::next(line); next != headers.equal_range(name).second; ++next, ++line) {
            std::swap(line->second, next->second);
        }
    }

    void run(const json& actions, pqxx::transaction_base* transaction) {
        for (const json& action : actions) {
            const std::string verb = action["do"];
            if (!run_statement(verb, action["text"], transaction) && !run_block(verb, action["actions"], transaction)) {
                run_other(verb, action["text"], action["actions"]);
            }
        }
    }

    std::shared_ptr<pqxx::connection> connection() { return held_ ? held_ : borrow_(); }

    /// Calls the function with a new Work, which borrows its own connection if it can.
    auto with_work(const auto& function) {
        if constexpr (std::is_same_v<Work, libpqxx::Work>) {
            if (database_ != nullptr && !held_) {
                Work work(*database_);
                return function(work);
            }
        }
        const auto loan = connection();
        Work work(*loan);
        return function(work);
    }

    pqxx::result execute(const std::string& sql, pqxx::transaction_base* transaction) {
        if (transaction != nullptr) {
            return transaction->exec(sql);
        }
        return with_work([&sql](Work& own) {
            try {
                const pqxx::result result = own.exec(sql);
                own.commit();
                return result;
            } catch (const pqxx::sql_error& error) {
                if (failover::is_tested() && error.sqlstate() == "25006") {
                    own.abort();
                    close_connection(static_cast<pqxx::connection&>(own.conn()));
                }
                throw;
            }
        });
    }

    bool run_statement(const std::string& verb, const std::string& sql, pqxx::transaction_base* transaction) {
        if (verb == "sql") {
            execute(sql, transaction);
        } else if (verb == "beside") {
            execute(sql, nullptr);
        } else if (verb == "query") {
            results_.push_back(execute(sql, transaction)[0][0].c_str());
        } else if (verb == "parameter") {  // libpqxx 6 has another path for these
#if PQXX_VERSION_MAJOR >= 7
            transaction->exec(sql, pqxx::params{1});
#else
            transaction->exec_params(sql, 1);
#endif
        } else if (verb == "import") {
            import_effect(sql, *transaction);
        } else if (verb == "export") {
            results_.push_back(count_effects(*transaction));
        } else if (verb == "named") {
            const auto loan = connection();
            Work work(*loan, std::string("checkout"));
            results_.push_back(std::string(work.name()));
            work.exec(sql);
            work.commit();
        } else if (verb == "catch") {
            try {
                execute(sql, transaction);
            } catch (const pqxx::failure&) {}
        } else if (verb == "wrap") {
            try {
                execute(sql, transaction);
            } catch (const pqxx::failure&) {
                std::throw_with_nested(std::runtime_error("wrapped"));
            }
        } else {
            return false;
        }
        return true;
    }

    template <typename Transaction>
    void run_in(auto& parent, const json& actions, const std::string& end) {
        Transaction transaction(parent);
        run_and_end(transaction, actions, end);
    }

    void run_and_end(pqxx::transaction_base& transaction, const json& actions, const std::string& end) {
        run(actions, &transaction);
        if (end == "commit") {
            transaction.commit();
        } else if (end == "rollback") {
            transaction.abort();
        }
    }

    bool run_block(const std::string& verb, const json& actions, pqxx::transaction_base* transaction) {
        const bool is_transaction = verb == "commit" || verb == "rollback" || verb == "forget";
        if (is_transaction && transaction != nullptr) {
            run_in<pqxx::subtransaction>(dynamic_cast<pqxx::dbtransaction&>(*transaction), actions, verb);
        } else if (is_transaction || verb == "second") {
            with_work([&](Work& work) { run_and_end(work, actions, verb == "second" ? "commit" : verb); });
        } else if (verb == "nontransaction") {
            run_in<pqxx::nontransaction>(*connection(), actions, "commit");
        } else if (verb == "pqxx_work") {
            run_in<pqxx::work>(*connection(), actions, "commit");
        } else if (verb == "elsewhere") {
            run_in<pqxx::work>(*pool_.borrow(), actions, "commit");
        } else if (verb == "work_elsewhere") {
            run_in<Work>(*pool_.borrow(), actions, "commit");
        } else if (verb == "leave_open") {
            held_ = connection();
            run(actions, &open_.emplace(*held_));
        } else if (verb == "ignore" || verb == "note") {
            try {
                run(actions, transaction);
            } catch (const std::exception& error) {
                if (verb == "note") {
                    results_.push_back(typeid(error).name());
                }
            }
        } else {
            return false;
        }
        return true;
    }

    /// With own commits the handler borrows for its thread, which marks the key.
    void run_later(const json& actions) {
        const auto loan = libpqxx::Database::context().has_own_commits() ? connection() : nullptr;
        LateWork::of_this_thread.emplace_back([loan, borrow = borrow_, &pool = pool_, actions] {
            const httplib::Request none;
            Script([&] { return loan ? loan : borrow(); }, pool, none).run(actions, nullptr);
        });
    }

    /// Without the library there are no hooks.
    void add_hook(const std::string& sql) {
        if constexpr (std::is_same_v<Work, libpqxx::Work>) {
            libpqxx::Database::context().on_commit([borrow = borrow_, sql] {
                const auto loan = borrow();
                Work work(*loan);
                work.exec(sql);
                work.commit();
            });
        }
    }

    /// Catches every exception, as many handlers do.
    void try_to_connect() {
        try {
            execute("SHOW port", nullptr);
            return results_.push_back("connected");
        } catch (const std::exception&) {}
        results_.push_back("no connection");
    }

    void run_other(const std::string& verb, const std::string& text, const json& actions) {
        if (verb == "hold") {  // with own commits, without the mark of Database::borrow
            held_ = request_.path == "/own" ? pool_.borrow() : borrow_();
        } else if (verb == "shortage") {
            Shortage::of_this_thread = text;
            try_to_connect();
        } else if (verb == "through") {
            with_work([&](Work& work) {
                for (const json& statement : actions) {
                    try {
                        send_through(text, work, statement["text"]);
                    } catch (const pqxx::sql_error&) {
                        if (statement["do"] != "catch") {
                            throw;
                        }
                    }
                }
            });
        } else if (verb == "mark") {
            libpqxx::Database::context().mark_effect();
        } else if (verb == "sleep") {
            std::this_thread::sleep_for(std::chrono::milliseconds(std::stoi(text)));
        } else if (verb == "later") {
            run_later(actions);
        } else if (verb == "gate") {  // without a connection of the pool
            pqxx::connection own(text);
            pqxx::nontransaction(own).exec("SELECT conformance.gate()");
        } else if (verb == "other_database") {
            pqxx::connection own(text);
            run_in<Work>(own, actions, "commit");
        } else if (verb == "data_layer") {  // the copy that the service is linked with
            void* const function = dlsym(RTLD_DEFAULT, "write_with_connection");
            reinterpret_cast<void (*)(pqxx::connection&)>(function)(*connection());
        } else if (verb == "key") {
            results_.push_back(libpqxx::Database::context().key(text).to_string());
        } else if (verb == "hook") {
            add_hook(text);
        } else if (verb == "step") {
            const json results = json::parse(libpqxx::Database::context().step(text, [&] {
                Script inner(borrow_, pool_, request_);
                inner.run(actions, nullptr);
                return inner.results_.dump();
            }));
            results_.insert(results_.end(), results.begin(), results.end());
        } else {
            throw std::runtime_error(verb);
        }
    }

    Borrow borrow_;
    const libpqxx::Database* database_ = nullptr;
    Pool& pool_;
    const httplib::Request& request_;
    json results_ = json::array();
    std::shared_ptr<pqxx::connection> held_;

public:
    /// A transaction that can outlive its handler.
    static inline thread_local std::optional<Work> open_;
};

std::variant<idempotency::Actor, idempotency::Problem> authenticate(const httplib::Request& request) {
    const std::string name = request.get_header_value("Tenant");
    const auto tenant = name.empty() ? std::nullopt : std::optional<std::string_view>(name);
    return request.has_header("User") ? idempotency::Actor::of(request.get_header_value("User"), tenant)
                                      : idempotency::Actor::guest(request.get_header_value("Guest"), tenant);
}

idempotency::Operation operation(const std::string& name) {
    if (name == "any/own") {
        return {.action = name, .temporary_statuses = {500}};
    }
    if (name.starts_with("any/")) {
        return {.action = name, .in_steps = name == "any/steps", .atomic = true};
    }
    const bool is_own = name.starts_with("own");
    const bool has_ignored = name == "ignore" || name == "own_ignore";
    const bool has_lists = name == "listed" || name == "own";
    return {.action = "conformance." + name,
            .keyed = name == "required",
            .location = name == "location" ? "/orders/{resource_id}" : "",
            .in_steps = name == "steps",
            .ttl = name == "own_short" ? std::chrono::seconds(1) : std::chrono::days(name == "ttl" ? 30 : 0),
            .ignored_fields = has_ignored ? std::vector<std::string>{"/sent_at"} : std::vector<std::string>{},
            .temporary_statuses = has_lists ? std::vector{410, 423, 503} : std::vector<int>{},
            .replay_cookies = has_lists ? std::vector<std::string>{"basket", "theme"} : std::vector<std::string>{},
            .atomic = !is_own};
}

/// Calls the function of data_layer.cpp that the headers Library and Function name.
void call_data_layer(const httplib::Request& request, const libpqxx::Database& database) {
    const std::string name = request.get_header_value("Function");
    void* const function = dlsym(dlopen(request.get_header_value("Library").c_str(), RTLD_NOW), name.c_str());
    if (name == "write_with_database") {
        reinterpret_cast<void (*)(const libpqxx::Database&)>(function)(database);
    } else {
        reinterpret_cast<void (*)(pqxx::connection&)>(function)(*database.borrow());
    }
}

/// While it exists, the process can get only so many more bytes.
class MemoryCap {
public:
    explicit MemoryCap(std::size_t bytes) {
        getrlimit(RLIMIT_DATA, &before_);
        const rlimit cap{used() + bytes, before_.rlim_max};
        setrlimit(RLIMIT_DATA, &cap);
    }
    MemoryCap(const MemoryCap&) = delete;
    MemoryCap& operator=(const MemoryCap&) = delete;
    ~MemoryCap() { setrlimit(RLIMIT_DATA, &before_); }

private:
    static std::size_t used() {
        std::ifstream status("/proc/self/status");
        for (std::string word; status >> word && word != "VmData:";) {}
        std::size_t kibibytes = 0;
        status >> kibibytes;
        return kibibytes * 1024;
    }

    rlimit before_{};
};

/// The middleware for the header Prepare. It takes a connection before the library does,
/// and keeps it for the whole request.
class EarlyConnection {
public:
    EarlyConnection(Pool& pool, const std::string& statement) {
        const std::shared_ptr<pqxx::connection> loan = pool.borrow();
        pqxx::nontransaction(*loan).exec(statement);
        of_this_thread = loan;
    }
    EarlyConnection(const EarlyConnection&) = delete;
    EarlyConnection& operator=(const EarlyConnection&) = delete;
    ~EarlyConnection() {
        const std::shared_ptr<pqxx::connection> loan = std::exchange(of_this_thread, nullptr);
        try {
            pqxx::nontransaction(*loan).exec("RESET search_path");
        } catch (const pqxx::failure&) {}
    }

    static inline thread_local std::shared_ptr<pqxx::connection> of_this_thread;
};

void add_route(httplib::Server& server, const std::string& name, const libpqxx::Database& database, Pool& pool) {
    const auto handler = [&database, &pool, name](const httplib::Request& request, httplib::Response& response) {
        if (name.ends_with("secret")) {
            database.context().mark_one_time_secret();
        }
        if (request.has_header("Library")) {
            call_data_layer(request, database);
        }
        const libpqxx::Database copy = database;
        const libpqxx::Database& lender = name == "copy" ? copy : database;
        Script<libpqxx::Work>(lender, pool, request).respond(response);
        if (name == "stream") {  // it never ends
            response.set_chunked_content_provider("text/plain", [](auto, auto& sink) { return sink.write("A", 1); });
        }
        if (name == "own_stream") {
            response.body.clear();
            response.set_content_provider(1, "text/plain", [](auto, auto, auto& sink) { return sink.write("A", 1); });
        }
    };
    const auto protect = libpqxx::HttplibRoutes(database, authenticate).protect(operation(name), handler);
    server.Post("/" + name, [protect, &pool](const httplib::Request& request, httplib::Response& response) {
        std::optional<MemoryCap> cap;  // httplib has read the body by now
        if (request.has_header("Memory-Cap")) {
            cap.emplace(std::stoul(request.get_header_value("Memory-Cap")));
        }
        std::optional<EarlyConnection> early;
        if (request.has_header("Prepare")) {
            early.emplace(pool, request.get_header_value("Prepare"));
        }
        const LateWork late_work;
        protect(request, response);
        Script<libpqxx::Work>::open_.reset();
    });
}

/// Calls Database::handle, as the glue for another server does. The header Rules names the operation.
httplib::Server::Handler without_adapter(const libpqxx::Database& database, Pool& pool) {
    return [&database, &pool](const httplib::Request& request, httplib::Response& response) {
        idempotency::http::Request translated{request.get_header_value("Method"), request.target, {}, request.body};
        for (const auto& [name, value] : request.headers) {
            translated.headers.add(name, value);
        }
        const auto handler = [&] {
            httplib::Response own;
            Script<libpqxx::Work>(database, pool, request).respond(own);
            return idempotency::http::Response{own.status, {}, own.body};
        };
        const idempotency::Operation rules = operation(request.get_header_value("Rules"));
        idempotency::detail::send_to_httplib(database.handle(rules, authenticate(request), translated, handler),
                                             response);
    };
}

/// The header Blame-Client makes a 422 of an exception. Its body is the type of that.
void handle_exception(const httplib::Request& request, httplib::Response& response, std::exception_ptr exception) {
    response.status = 500;
    try {
        std::rethrow_exception(std::move(exception));
    } catch (const std::exception& error) {
        if (request.has_header("Blame-Client")) {
            response.status = 422;
            response.body = typeid(error).name();
        }
    }
}

}  // namespace

int main(int, char** arguments) {
    Pool pool(arguments[1] + failover::tcp_timeouts(), 4);
    const Borrow borrow = [&pool] {
        const std::shared_ptr<pqxx::connection> early = EarlyConnection::of_this_thread;
        if (!early) {
            return Shortage::borrow(pool);
        }
        return early->is_open() ? early : nullptr;
    };
    libpqxx::Options options{.protocol = {.observer = &event_lines}};
    options.local_settings.emplace_back("app.tenant");
    libpqxx::Database database(borrow, options);
    if (const auto timeout = failover::seconds_in("LIBRARY_TIMEOUT")) {
        database.set_database_timeout(*timeout);
    }
    const libpqxx::Database known(borrow, {.protocol = {.create_principals = false}});
    const libpqxx::Database any(borrow, {.protocol = {.key_format = "text"}});
    const libpqxx::Database renamed(borrow, {.protocol = {.header = "X-Request-Key"}});
    const libpqxx::Database by_value([arguments] { return pqxx::connection(arguments[1]); });
    const libpqxx::Database by_address([arguments] {
        thread_local pqxx::connection connection(arguments[1]);
        return &connection;
    });
    const libpqxx::Database exhausted([] { return std::unique_ptr<pqxx::connection>(); });

    httplib::Server server;
    failover::add_password_route(server);
    for (const char* name : {"plain", "required", "secret", "location", "ttl", "ignore", "steps", "stream"}) {
        add_route(server, name, database, pool);
    }
    for (const char* name : {"copy", "listed", "own", "own_ignore", "own_secret", "own_short", "own_stream"}) {
        add_route(server, name, database, pool);
    }
    for (const char* name : {"any/plain", "any/steps", "any/own"}) {
        add_route(server, name, any, pool);
    }
    add_route(server, "known", known, pool);
    add_route(server, "renamed", renamed, pool);
    add_route(server, "by_value", by_value, pool);
    add_route(server, "by_address", by_address, pool);
    add_route(server, "exhausted", exhausted, pool);
    add_route(server, "own_exhausted", exhausted, pool);
    const libpqxx::Database without_borrow{Borrow()};
    add_route(server, "without_borrow", without_borrow, pool);
    server.Post("/without_authenticate", libpqxx::HttplibRoutes(database, {}).protect(operation("plain"), {}));
    server.Post("/without_handler", libpqxx::HttplibRoutes(database, authenticate).protect(operation("plain"), {}));
    server.Post("/handle", without_adapter(database, pool));
    server.set_exception_handler(handle_exception);
    const auto chosen = [](const httplib::Request& request) {
        idempotency::Operation rules = operation(request.get_header_value("Rules"));
        rules.keyed = request.get_header_value("Rules") != "query";
        return rules;
    };
    server.Post("/chosen",
                libpqxx::HttplibRoutes(database, authenticate).protect(chosen, [&](auto& request, auto& response) {
                    Script<libpqxx::Work>(database, pool, request).respond(response);
                }));
    add_hooks(server);
    const auto optional = [chosen](const httplib::Request& request) {
        idempotency::Operation rules = chosen(request);
        rules.key_required = false;
        return rules;
    };
    server.Post("/hooked",
                libpqxx::HttplibRoutes(database, authenticate).protect(optional, [&](auto& request, auto& response) {
                    use_hooks(request, response);
                    Script<libpqxx::Work>(database, pool, request).respond(response);
                }));
    server.Post("/bare", [&](const httplib::Request& request, httplib::Response& response) {
        Script<pqxx::work>(borrow, pool, request).respond(response);
    });
    server.Post("/version", [](const auto&, auto& response) { response.body = std::to_string(PQXX_VERSION_MAJOR); });
    server.Post("/lent", [&](const auto&, auto& response) { response.body = std::to_string(pool.lent()); });

    int listening = -1;
    server.set_socket_options([&listening](int socket) { listening = socket; });
    server.set_tcp_nodelay(true);
    server.new_task_queue = [] { return new httplib::ThreadPool(64); };
    const int port = server.bind_to_any_port("127.0.0.1");
    listen(listening, SOMAXCONN);  // httplib asks for a queue of five
    std::printf("listening on http://127.0.0.1:%d\n", port);
    std::fflush(stdout);
    return server.listen_after_bind() ? 0 : 1;
}
