// POST /payments charges a card once, and POST /transfers moves money between accounts. It needs these tables:
//
//     CREATE TABLE payments (id serial PRIMARY KEY, reference uuid UNIQUE, cents integer, charge text);
//     CREATE TABLE accounts (name text PRIMARY KEY, cents integer NOT NULL);
//     CREATE TABLE audit (note text);
#include <idempotency/adapters/httplib.hpp>

#include <any>
#include <charconv>
#include <cstdlib>
#include <functional>
#include <optional>
#include <stdexcept>
#include <string>

using namespace idempotency;

/// Finds out who sends the request. Look up your own users or tokens here.
std::variant<Actor, Problem> authenticate(const http::Request& request) {
    if (request.headers.get("Authorization") != "Bearer secret") {
        return Problem{401, "unauthorized", "Send a valid token."};
    }
    Actor actor = Actor::of("ann");
    actor.data = std::string("ann");
    return actor;
}

/// The body of a request is just an amount, such as 500.
std::optional<int> cents_in(const http::Request& request) {
    int cents = 0;
    const char* const end = request.body.data() + request.body.size();
    const bool is_number = std::from_chars(request.body.data(), end, cents).ptr == end;
    return is_number && cents > 0 ? std::optional(cents) : std::nullopt;
}

/// A 402 that leaves an audit row. Both routes declare it final, so a retry gets it again, even after a top-up.
http::Response refuse(Context& context, const std::string& reason) {
    context.on_refusal([reason](Transaction& tx) { tx.execute("INSERT INTO audit VALUES ($1)", {reason}); });
    return context.problem(402, reason, "No money was moved.");
}

/// Pays the shop from the user's account.
http::Response transfer(const http::Request& request, Context& context) {
    const std::optional<int> cents = cents_in(request);
    if (!cents) {
        return context.invalid("#", "Send an amount in cents.");
    }
    Transaction& tx = context.transaction();
    tx.execute("UPDATE accounts SET cents = cents + $1 WHERE name = 'shop'", {*cents});
    const Rows left = tx.execute(
        "UPDATE accounts SET cents = cents - $1 WHERE name = $2 AND cents >= $1"
        " RETURNING to_json(accounts)",
        {*cents, std::any_cast<std::string>(context.actor().data)});
    if (left.size() == 0) {
        return refuse(context, "insufficient_funds");  // the shop's credit is rolled back
    }
    return http::Response::json(201, left[0][0].as<std::string>());
}

/// Charges the user's card. A crash after the charge leaves the request in idempotency_unfinished_requests().
http::Response pay(const std::string& provider, const http::Request& request, Context& context) {
    const std::optional<int> cents = cents_in(request);
    if (!cents) {
        return context.invalid("#", "Send an amount in cents.");
    }
    const Uuid reference = context.key("payment");
    context.step("reserve", [&](Transaction& tx) {
        tx.execute("INSERT INTO payments (reference, cents) VALUES ($1, $2) ON CONFLICT DO NOTHING",
                   {reference, *cents});
        return "";
    });

    const httplib::Result charge = httplib::Client(provider).Post(
        "/charges", {{"Idempotency-Key", reference.to_string()}}, std::to_string(*cents), "application/json");
    if (charge && charge->status == 402) {
        return refuse(context, "card_declined");
    }
    if (charge && charge->status == 409) {  // another process is charging. A 409 with this code is never stored.
        http::Response busy = context.problem(409, "request_in_progress", "Retry later with the same key.");
        busy.headers.set("Retry-After", "1");
        return busy;
    }
    if (!charge || charge->status != 200) {
        throw std::runtime_error("the provider has not decided");  // so a retry asks again
    }

    return http::Response::json(201, context.step("finish", [&](Transaction& tx) {
        return tx
            .execute("UPDATE payments SET charge = $2 WHERE reference = $1 RETURNING to_json(payments)",
                     {reference, charge->body})[0][0]
            .as<std::string>();
    }));
}

int main() {
    const char* const provider = std::getenv("PROVIDER");
    if (provider == nullptr) {
        throw std::runtime_error("set PROVIDER to the URL of the payment provider");
    }
    Pool pool("dbname=shop");
    const Stage stage(pool, {.create_principals = true, .key_format = "text"});
    const HttplibAdapter adapter(stage, authenticate);
    httplib::Server server;
    HttplibAdapter::configure(server, 16);
    server.Post("/transfers",
                adapter.wrap({.action = "transfers.create", .keyed = true, .final_statuses = {402}}, transfer));
    const Operation payment{
        .action = "payments.create", .location = "/payments/{resource_id}", .in_steps = true, .final_statuses = {402}};
    server.Post("/payments", adapter.wrap(payment, std::bind_front(pay, std::string(provider))));
    return server.listen("127.0.0.1", 8080) ? 0 : 1;
}
