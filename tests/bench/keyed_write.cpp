// The cost of a key: ways to make the same INSERT, with a key and without. They take turns in short bursts, so that noise meets all of them.
// Prints a JSON line per setting and way, with the results of each burst. Called by tests/bench/run.py: keyed_write_bench SECONDS
#include <libpq-fe.h>
#include <poll.h>
#include <sys/prctl.h>
#include <time.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>
#include <fstream>
#include <functional>
#include <iostream>
#include <map>
#include <memory>
#include <numeric>
#include <nlohmann/json.hpp>
#include <span>
#include <sstream>
#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

#include "idempotency/stage.hpp"
#include "test_database.hpp"

namespace {

using Clock = std::chrono::steady_clock;
using Microseconds = std::chrono::duration<double, std::micro>;

constexpr auto burst = std::chrono::milliseconds(50);

constexpr const char* insert = "INSERT INTO effects (note) VALUES ('bench')";

thread_local std::chrono::microseconds network_delay{0};

/// The kind of a request.
struct Setting {
    std::string name;
    std::string body;  ///< of the response
    std::vector<std::string> principals;
    idempotency::Operation handled{.action = "orders.create", .keyed = true};
    idempotency::Operation statement = handled;
    std::chrono::microseconds network_delay{0};
    std::size_t connections = 8;
};

Setting new_setting(const Database& database, const std::string& name, std::size_t bytes,
                    std::vector<std::string> principals) {
    Setting setting{name, "", std::move(principals)};
    for (nlohmann::json orders; setting.body.size() < bytes; setting.body = orders.dump()) {
        orders.push_back({{"id", new_key()},
                          {"sku", "A-" + std::to_string(orders.size())},
                          {"quantity", 2},
                          {"price", 1999},
                          {"state", "open"}});
    }
    // The planner replaces the call by its value.
    database.value("CREATE FUNCTION \"" + name + "\"() RETURNS json IMMUTABLE LANGUAGE sql AS $$SELECT json '" +
                   setting.body + "'$$");
    setting.statement.statement = std::string(insert) + " RETURNING 201 AS status, \"" + name + "\"() AS body";
    return setting;
}

/// One client with a connection of its own. Sends a request.
using Client = std::function<void(const Setting&)>;

/// A connection of libpq that sends prepared statements together.
class Pipeline {
public:
    explicit Pipeline(const std::string& conninfo) : connection_(PQconnectdb(conninfo.c_str()), PQfinish) {
        PQenterPipelineMode(connection_.get());
    }

    /// @param values those after the ones that the statement uses are left out
    /// @param binary the number of the one that is not text
    void send(const std::string& sql, std::span<const std::string_view> values = {}, std::size_t binary = 0) {
        const auto [prepared, is_new] = names_.try_emplace(sql, std::to_string(names_.size()));
        const char* const name = prepared->second.c_str();
        if (is_new) {
            PQsendPrepare(connection_.get(), name, sql.c_str(), 0, nullptr);
        }
        std::array<const char*, 3> data{};
        std::array<int, 3> lengths{};
        std::array<int, 3> formats{};
        const auto count = static_cast<std::size_t>(std::ranges::count(sql, '$'));
        for (std::size_t i = 0; i < count; ++i) {
            data.at(i) = values[i].data();
            lengths.at(i) = static_cast<int>(values[i].size());
            formats.at(i) = i + 1 == binary ? 1 : 0;
        }
        PQsendQueryPrepared(connection_.get(), name, static_cast<int>(count), data.data(), lengths.data(),
                            formats.data(), 1);
    }

    /// Ends a round trip.
    /// @return the last column of its last row
    std::string flush() {
        std::string value;
        PQpipelineSync(connection_.get());
        for (ExecStatusType status = PGRES_EMPTY_QUERY; status != PGRES_PIPELINE_SYNC;) {
            const std::unique_ptr<PGresult, decltype(&PQclear)> result(PQgetResult(connection_.get()), PQclear);
            status = result ? PQresultStatus(result.get()) : PGRES_EMPTY_QUERY;
            if (status == PGRES_FATAL_ERROR || PQstatus(connection_.get()) != CONNECTION_OK) {
                throw std::runtime_error(PQerrorMessage(connection_.get()));
            }
            if (status == PGRES_TUPLES_OK) {
                value = PQgetvalue(result.get(), 0, PQnfields(result.get()) - 1);
            }
        }
        return value;
    }

private:
    std::shared_ptr<PGconn> connection_;
    std::map<std::string, std::string> names_;  ///< of the statements
};

/// Statements on libpq. Those of one flush share a round trip. $1 is the principal as 16 bytes, $2 the key, $3 the body of the response.
Client by_hand(const std::string& conninfo, std::vector<std::vector<std::string>> flushes) {
    return [pipeline = Pipeline(conninfo), flushes = std::move(flushes),
            n = std::size_t{0}](const Setting& setting) mutable {
        const std::string key = new_key();
        const auto principal = idempotency::Uuid::parse(setting.principals[++n % setting.principals.size()])->bytes;
        const std::string_view values[] = {
            {reinterpret_cast<const char*>(principal.data()), principal.size()}, key, setting.body};
        for (const auto& statements : flushes) {
            for (const std::string& sql : statements) {
                pipeline.send(sql, values, 1);
            }
            pipeline.flush();
        }
    };
}

/// The statements of docs/protocol.md. As in SQL by hand, the fingerprint costs the client nothing.
Client by_protocol(const std::string& conninfo) {
    return [pipeline = Pipeline(conninfo), n = std::size_t{0}](const Setting& setting) mutable {
        const std::string request = R"({"user":")" + setting.principals[++n % setting.principals.size()] +
                                    R"(","key":")" + new_key() + R"(","action":"orders.create","fingerprint":")" +
                                    std::string(64, 'a') + R"("})";
        pipeline.send("BEGIN");
        pipeline.send("SELECT (r).* FROM (SELECT idempotency_open($1) AS r OFFSET 0) AS opened", {{request}});
        pipeline.send("SAVEPOINT operation");
        const std::string claim = pipeline.flush();
        pipeline.send(insert);
        pipeline.flush();
        const std::string_view values[] = {
            claim, R"({"status":201,"headers":{"content-type":"application/json; charset=utf-8"}})", setting.body};
        pipeline.send("SELECT (r).* FROM (SELECT idempotency_close($1, $2, $3) AS r OFFSET 0) AS closed", values, 3);
        pipeline.send("COMMIT");
        pipeline.flush();
    };
}

enum class Keys { fresh, repeated };

/// The C++ library, without a socket in front of it.
Client by_library(const std::string& conninfo, idempotency::Operation Setting::*operation, Keys keys = Keys::fresh) {
    struct State {
        explicit State(const std::string& conninfo) : pool(conninfo, 1), stage(pool) {}
        idempotency::Pool pool;
        idempotency::Stage stage;
        std::size_t n = 0;
        std::map<std::string, std::string> repeated;  ///< the key of each setting
    };
    return [state = std::make_shared<State>(conninfo), operation, keys](const Setting& setting) {
        idempotency::http::Request request{"POST", "/api/v1/orders", {}, R"({"sku":"A-1","quantity":2})"};
        std::string key = new_key();
        if (keys == Keys::repeated) {
            key = state->repeated.try_emplace(setting.name, key).first->second;
        } else {
            ++state->n;
        }
        request.headers.add("Idempotency-Key", key);
        const std::string& principal = setting.principals[state->n % setting.principals.size()];
        const auto authenticate = [&](const auto&) { return idempotency::Actor{idempotency::Uuid::parse(principal)}; };
        const auto response =
            state->stage.handle(setting.*operation, authenticate, request, [&](const auto&, auto& context) {
                context.transaction().execute(insert);
                return idempotency::http::Response::json(201, setting.body);
            });
        if (response.status != 201) {
            throw std::runtime_error("unexpected response: " + response.body);
        }
    };
}

/// The server's costs so far.
struct Usage {
    double cpu;  ///< microseconds that its sessions were on a CPU
    double wal;  ///< bytes
};

Usage usage(PGconn* connection) {
    const std::unique_ptr<PGresult, decltype(&PQclear)> result(
        PQexec(connection,
               "SELECT pg_current_wal_insert_lsn() - '0/0', string_agg(pid::text, ' ') FROM pg_stat_activity"
               " WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"),
        PQclear);
    Usage used{0, std::stod(PQgetvalue(result.get(), 0, 0))};
    std::istringstream pids(PQgetvalue(result.get(), 0, 1));
    for (std::string pid; pids >> pid;) {
        double nanoseconds = 0;
        if (std::ifstream("/proc/" + pid + "/schedstat") >> nanoseconds) {
            used.cpu += nanoseconds / 1000;
        }
    }
    return used;
}

/// Microseconds that this thread was on a CPU.
double cpu_of_thread() {
    timespec time{};
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
    return static_cast<double>(time.tv_sec) * 1e6 + static_cast<double>(time.tv_nsec) / 1e3;
}

struct Way {
    std::string name;
    std::vector<Client> clients{};
};

/// The two databases: one with the extension, and one with portable.sql.
std::vector<Way> ways_to(const std::string& extension, const std::string& portable) {
    const std::vector<std::vector<std::string>> sql{
        {"BEGIN",
         "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at)"
         " VALUES ($1, $2, 'orders.create', sha256('x'), now() + interval '1 day') ON CONFLICT DO NOTHING"},
        {insert},
        {"UPDATE idempotency_keys SET state = 'completed', response_status = 201, response_body = $3"
         " WHERE principal_id = $1 AND key = $2",
         "COMMIT"}};
    std::vector<std::vector<std::string>> sql_with_expiry = sql;
    sql_with_expiry[0].insert(
        sql_with_expiry[0].begin() + 1,
        "DELETE FROM idempotency_keys WHERE principal_id = $1 AND key = $2 AND expires_at <= now()");
    std::vector<Way> ways{{"no key"},
                          {"SQL by hand"},
                          {"SQL by hand, with expiry"},
                          {"protocol"},
                          {"protocol, SQL-only"},
                          {"C++ library"},
                          {"C++ library, one statement"},
                          {"C++ library, retries"}};
    for (int i = 0; i < 8; ++i) {
        ways[0].clients.push_back(by_hand(extension, {{"BEGIN"}, {insert}, {"COMMIT"}}));
        ways[1].clients.push_back(by_hand(extension, sql));
        ways[2].clients.push_back(by_hand(extension, sql_with_expiry));
        ways[3].clients.push_back(by_protocol(extension));
        ways[4].clients.push_back(by_protocol(portable));
        ways[5].clients.push_back(by_library(extension, &Setting::handled));
        ways[6].clients.push_back(by_library(extension, &Setting::statement));
        ways[7].clients.push_back(by_library(extension, &Setting::handled, Keys::repeated));
    }
    return ways;
}

/// Of each burst.
struct Results {
    std::vector<double> cpu, latency, wal;
};

double median(std::vector<double>& values) {
    const auto middle = values.begin() + std::ssize(values) / 2;
    std::ranges::nth_element(values, middle);
    return *middle;
}

void run_burst(const Setting& setting, const Way& way, PGconn* connection, Results& results) {
    std::vector<std::vector<double>> latencies(way.clients.size());
    std::vector<double> cpu(way.clients.size());
    const Usage before = usage(connection);
    {
        std::vector<std::jthread> threads;
        for (std::size_t i = 0; i < setting.connections; ++i) {
            threads.emplace_back([&, i] {
                network_delay = setting.network_delay;
                const double cpu_before = cpu_of_thread();
                for (const auto end = Clock::now() + burst; Clock::now() < end;) {
                    const auto begin = Clock::now();
                    way.clients[i](setting);
                    latencies[i].push_back(Microseconds(Clock::now() - begin).count());
                }
                cpu[i] = cpu_of_thread() - cpu_before;
            });
        }
    }
    const Usage after = usage(connection);
    std::vector<double> all;
    for (const auto& some : latencies) {
        all.insert(all.end(), some.begin(), some.end());
    }
    const auto requests = static_cast<double>(all.size());
    results.cpu.push_back((std::accumulate(cpu.begin(), cpu.end(), 0.0) + after.cpu - before.cpu) / requests);
    results.latency.push_back(median(all));
    results.wal.push_back((after.wal - before.wal) / requests);
}

/// Prints the results of each setting and way.
void measure(const std::vector<Setting>& settings, const std::vector<Way>& ways, Clock::duration length,
             PGconn* connection) {
    std::vector<std::vector<Results>> results;
    const auto run_until = [&](Clock::time_point end) {
        results.assign(settings.size(), std::vector<Results>(ways.size()));
        while (Clock::now() < end) {
            for (std::size_t setting = 0; setting < settings.size(); ++setting) {
                for (std::size_t way = 0; way < ways.size(); ++way) {
                    run_burst(settings[setting], ways[way], connection, results[setting][way]);
                }
            }
        }
    };
    const auto begin = Clock::now();
    run_until(begin + length / 6);  // plans are made, and the server's buffers touched
    run_until(begin + length);
    for (std::size_t setting = 0; setting < settings.size(); ++setting) {
        for (std::size_t way = 0; way < ways.size(); ++way) {
            const Results& of = results[setting][way];
            std::cout << nlohmann::json{{"setting", settings[setting].name},
                                        {"way", ways[way].name},
                                        {"cpu", of.cpu},
                                        {"latency", of.latency},
                                        {"wal", of.wal}}
                      << std::endl;
        }
    }
}

}  // namespace

/// libpq gets this function in place of the system's, and waits for the server with it. A network would make it wait longer.
extern "C" int poll(pollfd* sockets, nfds_t count, int timeout) {
    const timespec limit{timeout / 1000, timeout % 1000 * 1'000'000L};
    const int ready = ppoll(sockets, count, timeout < 0 ? nullptr : &limit, nullptr);
    if (timeout < 0) {
        std::this_thread::sleep_for(network_delay);
    }
    return ready;
}

int main(int argc, char** argv) try {
    if (argc != 2) {
        std::cerr << "usage: keyed_write_bench SECONDS\n";
        return 2;
    }
    prctl(PR_SET_TIMERSLACK, 1);  // else a delay takes 50 microseconds longer
    const Clock::duration length = std::chrono::seconds(std::stoi(argv[1]));
    const TestDatabase extension;
    const TestDatabase portable;
    const std::string migrate = SOURCE_FOLDER "/migrations/migrate portable '" + portable.conninfo() + "' >/dev/null";
    if (std::system(migrate.c_str()) != 0) {
        throw std::runtime_error("failed: " + migrate);
    }
    std::vector<std::string> principals(100);
    std::ranges::generate(principals, new_key);
    for (const TestDatabase* database : {&extension, &portable}) {
        database->value(
            "CREATE TABLE effects (id uuid DEFAULT gen_random_uuid(), note text);"
            " INSERT INTO principals SELECT value::uuid FROM json_array_elements_text('" +
            nlohmann::json(principals).dump() + "') value");
    }
    const std::string options = " options='-c synchronous_commit=off'";
    const std::unique_ptr<PGconn, decltype(&PQfinish)> measuring(PQconnectdb(extension.conninfo().c_str()), PQfinish);
    const std::vector<Way> ways = ways_to(extension.conninfo() + options, portable.conninfo() + options);
    Setting far = new_setting(extension, "latency at 0.5 ms", 100, principals);
    far.network_delay = std::chrono::microseconds(500);
    far.connections = 1;
    measure({new_setting(extension, "8 connections", 100, principals),
             new_setting(extension, "2 KB responses", 2'000, principals),
             new_setting(extension, "one principal", 100, {principals.front()}), far},
            ways, length * 5 / 6, measuring.get());
    measure({new_setting(extension, "60 KB responses", 60'000, principals)}, ways, length / 6, measuring.get());
} catch (const std::exception& error) {
    std::cerr << "keyed_write_bench: " << error.what() << '\n';
    std::_Exit(1);
}
