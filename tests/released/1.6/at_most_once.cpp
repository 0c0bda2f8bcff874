// Runs what version 1.6 added to the C++ library: AtMostOnce, with each option, both ways to the database, and its
// adapters. Called by tests/released/run.sh, with libpq's variables.
#undef NDEBUG
#include <cassert>
#include <idempotency/adapters/at_most_once_beast.hpp>
#include <idempotency/adapters/at_most_once_httplib.hpp>
#include <idempotency/at_most_once.hpp>
#include <idempotency/own_commits.hpp>
#include <idempotency/transaction.hpp>
#include <stdexcept>

using namespace idempotency;

namespace {

const Operation create{.action = "orders.create", .temporary_statuses = {503}};

http::Response send(const AtMostOnce& once, const std::string& key, auto handler) {
    http::Request request{"POST", "/orders", {}, "{}"};
    request.headers.add(once.header(), key);
    return once.handle(create, Actor::of("4711"), request, handler);
}

http::Response created() { return http::Response::json(201, "{}"); }

bool is_replay(const http::Response& response) { return response.headers.get("Idempotent-Replay") == "true"; }

void a_retry_is_replayed(const AtMostOnce& once, const std::string& key) {
    assert(send(once, key, [] { return http::Response{503, {}, {}}; }).status == 503);
    assert(send(once, key, created).status == 201);
    assert(is_replay(send(once, key, created)));
}

void a_retry_after_an_exception_is_refused(const AtMostOnce& once) {
    try {
        (void)send(once, "thrown", []() -> http::Response { throw std::range_error("planned"); });
        assert(false);
    } catch (const std::range_error&) {
        assert(send(once, "thrown", created).status == 409);
    }
}

void a_handler_can_take_the_context(const AtMostOnce& once) {
    const auto stream = [](AtMostOnce::Context& context) {
        assert(context.is_keyed() && context.key("charge") != context.key("refund"));
        context.mark_streamed_response();
        return created();
    };
    assert(send(once, "stream", stream).status == 201);
    assert(send(once, "stream", created).status == 409);
}

void httplib_needs_no_glue(const AtMostOnce& once) {
    const httplib::Server::Handler handler = protect(
        once, create, [](const httplib::Request&) { return Actor::of("4711"); },
        [](const httplib::Request&, httplib::Response& response) { response.status = 204; });
    httplib::Request request;
    request.method = "POST";
    request.target = request.path = "/orders";
    request.set_header(once.header(), "httplib");
    for (const bool is_retry : {false, true}) {
        httplib::Response response;
        handler(request, response);
        assert(response.status == 204 && response.has_header("Idempotent-Replay") == is_retry);
    }
}

void beast_needs_no_glue(const AtMostOnce& once) {
    namespace beast = boost::beast::http;
    beast::request<beast::string_body> request(beast::verb::post, "/orders", 11);
    request.set(once.header(), "beast");
    for (const bool is_retry : {false, true}) {
        const auto response = protect(once, create, Actor::of("4711"), request, [] {
            return beast::response<beast::string_body>(beast::status::no_content, 11);
        });
        assert(response.result_int() == 204 && (response.count("Idempotent-Replay") == 1) == is_retry);
    }
}

// A driver can call these.
[[maybe_unused]] void drive(own_commits::Exchange& exchange, own_commits::Attempt& attempt) {
    exchange.mark_first();
    (void)attempt.sql().mark_if_written();
    attempt.note_unknown_error();
}

}  // namespace

int main() {
    Pool pool("");
    const AtMostOnce on_pool(pool, {.key_format = "text",
                                    .header = "Request-Key",
                                    .create_principals = true,
                                    .log_messages = true,
                                    .observer = nullptr});
    a_retry_is_replayed(on_pool, "pool");
    a_retry_after_an_exception_is_refused(on_pool);
    a_handler_can_take_the_context(on_pool);
    httplib_needs_no_glue(on_pool);
    beast_needs_no_glue(on_pool);

    const AtMostOnce::RunStatement run = [&pool](const std::string& sql, const std::string& parameter) {
        const Loan loan(pool);
        return Transaction(loan.connection).execute(sql, {parameter})[0][0].as<std::string>();
    };
    a_retry_is_replayed(AtMostOnce(run, AtMostOnceOptions{.key_format = "text"}), "function");
}
