// Operation::location with each kind of id.
// Run by tests/integration/run.sh.
#include "stage_fixture.hpp"

class Location : public StageTest {
protected:
    Location() { operation.location = "/orders/{resource_id}"; }

    /// The header of a first response, which has to be that of its replay, and of a request without a key.
    std::string header_for(const std::string& body) {
        const auto handler = [&](const Request&, Context& context) {
            write(context.transaction(), "order");
            return Response::json(201, body);
        };
        const std::string key = new_key();
        const Response first = send(request(key), handler);
        expect_same_response(first, send(request(key), handler));
        EXPECT_EQ(header(send(request(""), handler), "Location"), header(first, "Location"));
        return header(first, "Location");
    }
};

TEST_F(Location, HasAnyIdOfAPlainOrSealedResponse) {
    const std::pair<std::string, std::string> locations[] = {
        {R"({"id":"01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa"})", "/orders/01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa"},
        {R"({"user":{"id":1},"id":4711})", "/orders/4711"},
        {R"({"id":1790000000000000001})", "/orders/1790000000000000001"},
        {R"({"id":"ord_A-1"})", "/orders/ord_A-1"},
        {R"({"id":"a/ß?\r\n"})", "/orders/a%2F%C3%9F%3F%0D%0A"},
        {R"({"id":".."})", ""},
        {R"({"id":""})", ""},
        {R"({"id":1.5})", ""},
        {R"({"id":null})", ""},
        {R"([{"id":1}])", ""},
    };
    for (const std::string& secret : {std::string(), std::string(32, 's')}) {
        options.secret = secret;
        use(pool);
        for (const auto& [body, location] : locations) {
            EXPECT_EQ(header_for(body), location) << body;
        }
    }
}

TEST_F(Location, HasTheIntegerIdOfAStatement) {
    operation.statement =
        "INSERT INTO effects VALUES ('order') RETURNING 201 AS status, json_build_object('id', 7) AS body";
    const std::string key = new_key();
    const Response first = send(request(key), {});
    EXPECT_EQ(header(first, "Location"), "/orders/7");
    expect_same_response(first, send(request(key), {}));
}
