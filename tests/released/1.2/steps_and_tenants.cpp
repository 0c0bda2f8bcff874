// Runs what version 1.2 added to the C++ library. Called by tests/released.sh, with libpq's variables.
#undef NDEBUG
#include <cassert>
#include <idempotency/stage.hpp>
#include <stdexcept>

using namespace idempotency;

namespace {

const Uuid user = *Uuid::parse("00000000-0000-7000-8000-000000000001");

std::variant<Actor, Problem> authenticate(const http::Request&) { return Actor{user}; }

http::Request request_with(const std::string& key) {
    http::Request request{"POST", "/payments", {}, R"({"amount": 5})"};
    request.headers.add("Idempotency-Key", "01890a5d-ac96-7b7c-8f89-37c3d0a6c00" + key);
    return request;
}

void steps_go_on_after_a_failure(const Stage& stage) {
    int reservations = 0;
    bool bank_is_down = true;
    const Operation pay{.action = "payments.create", .in_steps = true};
    const Handler handler = [&](const http::Request&, Context& context) {
        context.step("reserve", [&](Transaction&) { return std::to_string(++reservations); });
        if (bank_is_down) {
            throw std::runtime_error("the bank is down");
        }
        return http::Response::json(201, context.step("finish", [&](Transaction&) {
            return '"' + context.key("charge").to_string() + '"';
        }));
    };
    assert(stage.handle(pay, authenticate, request_with("1"), handler).status == 500);
    bank_is_down = false;
    const http::Response response = stage.handle(pay, authenticate, request_with("1"), handler);
    assert(response.status == 201 && reservations == 1);
    assert(response.body == R"("6d8fb938-9a2a-83a7-b297-e27119118b71")");
}

void a_redirect_commits_and_calls_its_hook(const Stage& stage) {
    int mails = 0;
    const Operation order{.action = "orders.create", .keyed = true, .redirects = true};
    const Handler handler = [&](const http::Request&, Context& context) {
        context.transaction().execute("CREATE TABLE of_a_redirect ()");
        context.on_commit([&] { ++mails; });
        assert(context.calls().size() == 1);
        http::Response response{303, {}, {}};
        response.headers.add("Location", "/thanks");
        return response;
    };
    assert(stage.handle(order, authenticate, request_with("2"), handler).status == 303);
    const http::Response retry = stage.handle(order, authenticate, request_with("2"), handler);
    assert(retry.headers.get("Location") == "/thanks" && retry.headers.get("Idempotent-Replay") && mails == 1);
}

void the_handler_sees_its_tenant(const Stage& stage) {
    const Handler handler = [](const http::Request&, Context& context) {
        const Rows rows = context.transaction().execute("SELECT current_setting('app.principal')");
        assert(rows[0][0].as<std::string>() == user.to_string());
        return context.invalid("#/amount", "Must be above 5.");
    };
    assert(stage.handle({.action = "a", .keyed = true}, authenticate, request_with("3"), handler).status == 400);
}

void a_problem_has_headers_and_members() {
    Problem problem{.status = 429, .code = "slow_down", .json_members = {{"limit", "30"}}, .type = "/errors"};
    problem.headers.add("Retry-After", "1");
    assert(problem.to_response("c").headers.get("Retry-After") == "1");
    assert(Uuid::of("user", 4711) == Uuid::of("user", "4711"));
}

}  // namespace

int main() {
    Pool pool("");
    const auto at_begin = [](Transaction& transaction, const Actor& actor) {
        transaction.queue("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ");
        transaction.queue("SELECT set_config('app.principal', $1, true)", {actor.principal_id});
    };
    const Stage stage(pool, {.at_begin = at_begin, .deadline = std::chrono::minutes(10), .log_messages = true});
    steps_go_on_after_a_failure(stage);
    a_redirect_commits_and_calls_its_hook(stage);
    the_handler_sees_its_tenant(stage);
    a_problem_has_headers_and_members();
}
