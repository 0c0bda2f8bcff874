// A driver without a database for the tests of the protocol: each test says what the server returns.
#pragma once

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <deque>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <vector>

#include "idempotency/protocol.hpp"
#include "short_attempts.hpp"

namespace exchange_test {

using namespace idempotency;
using namespace idempotency::protocol;
using nlohmann::json;
using ::testing::Contains;
using ::testing::ElementsAre;
using ::testing::HasSubstr;

inline const Actor user = Actor::of("4711");

/// The row of the query that finds the schema.
inline const Values schema_row{"\"Own\"", std::nullopt, "shop", std::nullopt, "extension"};

/// The row of the query that reads the settings.
inline Values settings_row(const std::string& wait_ms = "250", const std::string& version = "2.1") {
    return {wait_ms, "https://example.com/errors#{code}", version};
}

/// A body as idempotency_open returns it.
inline std::string in_hex(std::string_view bytes) {
    constexpr std::string_view digits = "0123456789abcdef";
    std::string hex;
    for (const unsigned char byte : bytes) {
        hex += {digits[byte / 16], digits[byte % 16]};
    }
    return hex;
}

struct Log : Observer {
    void observe(const Event& event) override {
        constexpr const char* names[] = {"started",    "replayed", "refused",  "stored",
                                         "not_stored", "retried",  "in_doubt", "failed"};
        events.emplace_back(names[static_cast<int>(event.kind)]);
        details += event.detail;
    }
    void warn(std::string_view, std::string_view text) override { warnings.emplace_back(text); }

    std::vector<std::string> events;
    std::vector<std::string> warnings;
    std::string details;
};

/// An exchange, and what it has asked for last. Each function returns the name of that.
class Driven {
public:
    explicit Driven(Exchange given) : exchange(std::move(given)) {}

    std::string start(const std::variant<Actor, Problem>& sender = user) { return take(exchange.start(sender)); }
    std::string done(Values row = {}) { return take(exchange.done(std::move(row))); }
    std::string fails(const std::string& sqlstate) { return throws(Error(sqlstate, "a message with 4111")); }
    std::string throws(const auto& exception) { return take(exchange.failed(std::make_exception_ptr(exception))); }

    /// idempotency_open or idempotency_close returns this row.
    std::string says(const std::string& next_step, std::optional<int> status = {}, const json& headers = {},
                     std::optional<std::string> hex_body = {}) {
        return done(
            {next_step, status ? std::optional(std::to_string(*status)) : std::nullopt,
             headers.is_null() ? std::nullopt : std::optional(headers.dump()), std::move(hex_body),
             next_step == "run" ? std::optional(R"({"xid": ")" + std::to_string(++claims_) + "\"}") : std::nullopt});
    }

    /// From Begin to the statement that opens. The first request of a service finds the schema on its way.
    std::string begins() {
        const std::string name = done();
        if (name != "find schema") {
            return name;
        }
        done(schema_row);
        return done(settings_row());
    }

    /// From Begin to Handle.
    std::string claims() {
        begins();
        return says("run") == "savepoint" ? done() : name_of(next);
    }

    std::string handles(http::Response response, Seen seen = {}) {
        return take(exchange.handled(std::move(response), context(), std::move(seen)));
    }
    std::string handles(int status, Seen seen = {}) {
        return handles(http::Response::json(status, "{}"), std::move(seen));
    }

    BasicContext& context() { return context_ ? *context_ : context_.emplace(exchange.context()); }
    const Query& query() const { return std::get<Query>(next); }
    json argument(std::size_t index) const { return json::parse(query().values.at(index).value_or("null")); }
    const http::Response& response() const { return std::get<Respond>(next).response; }
    std::string result() { return exchange.result(std::get<Respond>(next)); }

    Exchange exchange;
    Next next;

private:
    std::string take(Next given) { return name_of(next = std::move(given)); }

    static std::string name_of(const std::string& sql) {
        for (const auto& [part, name] : {std::pair{"FROM pg_catalog.pg_proc", "find schema"},
                                         {"idempotency_setting", "read settings"},
                                         {"FROM response", "statement"},
                                         {"set_config", "open for statement"},
                                         {"idempotency_open", "open"},
                                         {"idempotency_close", "close"},
                                         {"ROLLBACK TO", "undo"},
                                         {"SAVEPOINT", "savepoint"}}) {
            if (sql.contains(part)) {
                return name;
            }
        }
        return sql;
    }

    static std::string name_of(const Next& step) {
        if (const auto* const query = std::get_if<Query>(&step)) {
            return name_of(query->sql) + (query->commits ? " and commit" : "");
        }
        if (const auto* const command = std::get_if<Command>(&step)) {
            return name_of(command->sql);
        }
        if (const auto* const handle = std::get_if<Handle>(&step)) {
            return handle->in_transaction ? "handle" : "handle outside";
        }
        if (const auto* const respond = std::get_if<Respond>(&step)) {
            return "respond " + std::to_string(respond->response.status);
        }
        return std::holds_alternative<Wait>(step) ? "wait" : std::holds_alternative<Begin>(step) ? "begin" : "commit";
    }

    std::optional<BasicContext> context_;
    int claims_ = 0;
};

class ExchangeTest : public ::testing::Test {
protected:
    ExchangeTest() { request.headers.add("Idempotency-Key", "01890ebf-d400-7b7c-8f89-000000000001"); }

    Driven& another() { return all_.emplace_back(Exchange(service, operation, request)); }
    Driven& started() {
        Driven& driven = another();
        driven.start();
        return driven;
    }
    /// A request whose handler runs now.
    Driven& running() {
        Driven& driven = started();
        driven.claims();
        return driven;
    }
    Driven& step_of(Driven& around, std::string_view name) {
        Driven& driven = all_.emplace_back(around.exchange.step(name, around.context()));
        driven.start();
        return driven;
    }

    static http::Response redirect(int status) {
        http::Response response{status, {}, {}};
        response.headers.set("Location", "/next");
        return response;
    }

    ShortAttempts short_attempts;
    Log log;
    Service service{{.observer = &log, .commits_with_query = true}};
    Operation operation{.action = "orders.create", .keyed = true};
    http::Request request{"POST", "/orders", {}, R"({"sku": "A"})"};

private:
    std::deque<Driven> all_;
};

}  // namespace exchange_test
