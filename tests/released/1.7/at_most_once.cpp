// Runs what version 1.7 added to the C++ library: ResponseOfException, the events of an unknown outcome, and a claim
// with the member mark_first. Called by tests/released/run.sh, with libpq's variables.
#undef NDEBUG
#include <cassert>
#include <idempotency/at_most_once.hpp>
#include <idempotency/transaction.hpp>
#include <set>
#include <stdexcept>
#include <vector>

using namespace idempotency;

namespace {

struct Details : Observer {
    void observe(const Event& event) override { seen.emplace(event.kind, event.detail); }

    bool has_unknown_outcome(Event::Kind kind) const {
        return seen.contains({kind, std::string(Event::outcome_unknown)});
    }

    std::set<std::pair<Event::Kind, std::string>> seen;
};

http::Response send(const AtMostOnce& once, const std::string& key, auto handler) {
    http::Request request{"POST", "/orders", {}, "{}"};
    request.headers.add("Idempotency-Key", key);
    return once.handle({.action = "orders.create"}, Actor::of("4711"), request, handler);
}

http::Response created() { return http::Response::json(201, "{}"); }

const AtMostOnce::ResponseOfException response_of = [](const std::exception_ptr& exception) -> http::Response {
    try {
        std::rethrow_exception(exception);
    } catch (const std::invalid_argument&) {
        return http::Response::json(400, "{}");
    }
};

void a_translated_exception_is_replayed(const AtMostOnce& once, const std::string& key) {
    assert(send(once, key, []() -> http::Response { throw std::invalid_argument("planned"); }).status == 400);
    const http::Response retry = send(once, key, created);
    assert(retry.status == 400 && retry.headers.get("Idempotent-Replay") == "true");
}

void another_exception_is_an_unknown_outcome(const AtMostOnce& once, const Details& details) {
    try {
        (void)send(once, "thrown", []() -> http::Response { throw std::range_error("planned"); });
        assert(false);
    } catch (const std::range_error&) {
        assert(details.has_unknown_outcome(Event::Kind::failed));
    }
    assert(send(once, "thrown", created).status == 409);
    assert(details.has_unknown_outcome(Event::Kind::refused));
}

void one_statement_claims_and_marks(const AtMostOnce& once, std::vector<std::string>& statements) {
    statements.clear();
    const auto handler = [&statements] {
        assert(statements.size() == 1);
        return created();
    };
    assert(send(once, "marked", handler).status == 201);
}

}  // namespace

int main() {
    Pool pool("");
    Details details;
    const AtMostOnce on_pool(pool, {.key_format = "text", .observer = &details}, response_of);
    a_translated_exception_is_replayed(on_pool, "pool");
    another_exception_is_an_unknown_outcome(on_pool, details);

    std::vector<std::string> statements;
    const AtMostOnce::RunStatement run = [&](const std::string& sql, const std::string& parameter) {
        statements.push_back(sql);
        const Loan loan(pool);
        return Transaction(loan.connection).execute(sql, {parameter})[0][0].as<std::string>();
    };
    const AtMostOnce on_function(run, {.key_format = "text"}, response_of);
    a_translated_exception_is_replayed(on_function, "function");
    one_statement_claims_and_marks(on_function, statements);
}
