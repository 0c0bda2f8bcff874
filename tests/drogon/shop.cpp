// A small service on Drogon that knows nothing of keys. The build applies the diff of docs/existing.md to it.
#include <drogon/drogon.h>

#include <iostream>

using namespace drogon;

std::string user_of(const HttpRequestPtr& request) { return request->getHeader("User"); }

Task<HttpResponsePtr> create_order(HttpRequestPtr request) {
    const std::string name = (*request->getJsonObject())["name"].asString();
    const auto db = app().getDbClient();
    co_await db->execSqlCoro("INSERT INTO conformance.effects VALUES ($1)", name);
    const auto response = HttpResponse::newHttpJsonResponse(utils::getUuid());
    response->setStatusCode(k201Created);
    co_return response;
}

void say_where() { std::cout << "listening on http://" << app().getListeners().at(0).toIpPort() << std::endl; }

int main() {
    Json::Value config;
    config["db_clients"][0]["host"] = std::getenv("PGHOST");
    config["db_clients"][0]["dbname"] = "shop";
    app().loadConfigJson(config);
    app().registerBeginningAdvice([] { app().getLoop()->queueInLoop(say_where); });
    app().addListener("127.0.0.1", 0);
    app().registerHandler("/orders", &create_order, {Post});
    app().run();
}
