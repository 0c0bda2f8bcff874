// Handlers of the C++ library, as people write them. tests/conformance/contract.py describes the routes.
// Started by tests/conformance/run.sh, with the connection string.
#include <iostream>
#include <nlohmann/json.hpp>

#include "idempotency/adapters/httplib.hpp"

using namespace idempotency;
using nlohmann::json;

namespace {

std::string name_in(const http::Request& request) { return json::parse(request.body)["name"].get<std::string>(); }

void insert(Transaction& transaction, const std::string& name) {
    transaction.execute("INSERT INTO effects VALUES ($1)", {name});
}

http::Response text(int status, const std::string& type, std::string body) {
    http::Response response{status, {}, std::move(body)};
    response.headers.set("Content-Type", type);
    return response;
}

/// Each way to respond, by the last part of the path.
http::Response response_of(const std::string& kind, const std::string& name) {
    http::Response response;
    if (kind == "json") {
        return http::Response::json(201, json({{"name", name}}).dump());
    }
    if (kind == "text") {
        return text(200, "text/plain", "OK");
    }
    if (kind == "html") {
        return text(200, "text/html; charset=utf-8", "<h1>Thanks, Zoë</h1>");
    }
    if (kind == "file") {
        response = text(200, "text/csv", "name\r\n" + name + "\r\n");
        response.headers.set("Content-Disposition", R"(attachment; filename="effects.csv")");
    } else if (kind == "media") {
        return text(201, "application/vnd.api+json", R"({"data":{"type":"effects","id":"7"}})");
    } else if (kind == "digest") {
        response = text(200, "application/json", R"({ "b":1.0, "a" : [ ] })");
        response.headers.set("Content-Digest", "sha-256=:CNlBbw6IWOZ4r9e4wdloNzq5T/GovleuPLBxMa/m2LQ=:");
    } else if (kind == "redirect" || kind == "location") {
        response.status = kind == "redirect" ? 303 : 201;
        response.headers.set("Location", kind == "redirect" ? "/thanks" : "/effects/7");
    }
    return response;
}

/// Runs a statement that may fail.
template <typename Work>
bool attempt(Transaction& transaction, Work work) {
    transaction.queue("SAVEPOINT attempt");
    try {
        work();
        return true;
    } catch (const Error& error) {
        if (error.retryable()) {
            throw;
        }
        transaction.execute("ROLLBACK TO attempt");
        return false;
    }
}

http::Response found(const http::Request& request, Context& context) {
    Transaction& transaction = context.transaction();
    const std::string name = name_in(request);
    attempt(transaction, [&] { transaction.execute("INSERT INTO customers (name) VALUES ($1)", {name}); });
    const Rows rows = transaction.execute("SELECT id FROM customers WHERE name = $1", {name});
    return http::Response::json(200, json({{"id", rows[0]["id"].as<int>()}}).dump());
}

http::Response optional(const http::Request& request, Context& context) {
    attempt(context.transaction(), [&] { context.transaction().execute("SELECT 1 / 0"); });
    insert(context.transaction(), name_in(request));
    return http::Response::json(201, "{}");
}

http::Response own(const http::Request& request, Context& context) {
    Transaction& transaction = context.transaction();
    transaction.queue("SAVEPOINT own");
    insert(transaction, name_in(request));
    transaction.queue("ROLLBACK TO own");
    insert(transaction, name_in(request));
    return http::Response::json(201, "{}");
}

http::Response parallel(const http::Request& request, Context& context) {
    for (int i = 0; i < 3; ++i) {  // a connection runs one statement at a time
        insert(context.transaction(), name_in(request));
    }
    return http::Response::json(201, "{}");
}

http::Response changed(const http::Request& request, Context& context) {
    insert(context.transaction(), name_in(request) + "!");
    if (context.attempt() == 1) {
        context.transaction().execute("DO $$ BEGIN RAISE EXCEPTION 'conflict' USING ERRCODE = '40001'; END $$");
    }
    return http::Response::json(201, "{}");
}

http::Response form(const http::Request& request, Context& context) {
    if (name_in(request).empty()) {
        return text(200, "text/html", R"(<form method="post">The name is missing. <input name="name"></form>)");
    }
    insert(context.transaction(), name_in(request));
    return response_of("redirect", {});
}

http::Response upload(const http::Request& request, Context& context) {
    const std::size_t begin = request.body.find("\r\n\r\n", request.body.find(R"(name="file")")) + 4;
    const std::string content = request.body.substr(begin, request.body.find("\r\n--", begin) - begin);
    insert(context.transaction(), content);
    return http::Response::json(201, json({{"size", content.size()}}).dump());
}

http::Response stream(const http::Request& request, Context& context) {
    insert(context.transaction(), name_in(request));
    std::string lines;
    for (int n = 0; n < 100; ++n) {
        lines += std::to_string(n) + "\n";
    }
    return text(200, "text/plain", lines);
}

}  // namespace

int main(int, char** argv) {
    Pool pool(argv[1]);
    const Stage stage(pool);
    const HttplibAdapter adapter(
        stage, [](const http::Request&) { return Actor{Uuid::parse("01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa")}; });
    httplib::Server server;
    HttplibAdapter::configure(server, 16);
    const auto add = [&](const std::string& path, const Handler& handler) {
        server.Post("/" + path, adapter.wrap({.action = path,
                                              .keyed = true,
                                              .key_required = false,
                                              .body_limit = std::size_t{1} << 23,
                                              .redirects = true},
                                             handler));
    };
    for (const char* kind : {"json", "text", "html", "redirect", "empty", "file", "media", "location", "digest"}) {
        add(kind, [kind](const http::Request& request, Context& context) {
            insert(context.transaction(), name_in(request));
            return response_of(kind, name_in(request));
        });
    }
    add("missing", [](const http::Request& request, Context& context) {
        insert(context.transaction(), name_in(request));
        return context.problem(404, "not_found", "There is no such thing.");
    });
    add("job", [&](const http::Request& request, Context& context) {
        const std::string name = name_in(request);
        insert(context.transaction(), name);
        context.on_commit([&pool, name] {
            pool.run([&](Transaction& transaction) {
                transaction.execute(
                    "INSERT INTO effects SELECT $1::text || ' ' || count(*) FROM effects WHERE name = $1", {name});
            });
        });
        return http::Response::json(201, "{}");
    });
    add("idle", [](const http::Request&, Context&) { return http::Response::json(200, "{}"); });
    add("found", found);
    add("optional", optional);
    add("own", own);
    add("parallel", parallel);
    add("changed", changed);
    add("form", form);
    add("upload", upload);
    add("stream", stream);
    std::cout << "listening on http://127.0.0.1:" << server.bind_to_any_port("127.0.0.1") << std::endl;
    server.listen_after_bind();
}
