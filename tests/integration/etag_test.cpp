// A success with an integer "version" has the same ETag, however its request runs.
#include "stage_fixture.hpp"

namespace {

class ETags : public StageTest {
protected:
    /// The ETags of a keyed write, its replay, a write without a key and a read, first plain and then sealed.
    std::vector<std::string> etags_of(const Response& response) {
        const Handler handler = [&](const Request&, Context& context) {
            write(context.transaction(), "changed");
            return response;
        };
        std::vector<std::string> etags;
        for (const std::string& secret : {std::string(), std::string(32, 's')}) {
            options.secret = secret;
            use(pool);
            const Request keyed = request(new_key());
            for (const Request& one : {keyed, keyed, request(""), Request{"GET", "/api/v1/orders/1", {}, {}}}) {
                const Response sent = send(one, handler);
                EXPECT_EQ(sent.status, response.status);
                etags.push_back(header(sent, "ETag"));
            }
        }
        return etags;
    }
};

TEST_F(ETags, ComeFromAnIntegerVersion) {
    for (const std::string version : {"3", "0", "-7", "123456789012345678901234567890"}) {
        EXPECT_THAT(etags_of(Response::json(200, R"({"items": [{"version": 1}], "version" : )" + version + " }")),
                    testing::Each('"' + version + '"'));
    }
}

TEST_F(ETags, ComeBesideOtherHeadersOfTheHandler) {
    Response response = Response::json(201, R"({"version": 3})");
    response.headers.set("Vary", "Accept");
    EXPECT_THAT(etags_of(response), testing::Each(R"("3")"));
}

TEST_F(ETags, OfTheHandlerStay) {
    Response response = Response::json(200, R"({"version": 3})");
    response.headers.set("etag", R"(W/"own")");
    EXPECT_THAT(etags_of(response), testing::Each(R"(W/"own")"));
}

TEST_F(ETags, AreMissingWithoutSuchAVersion) {
    for (const char* const body : {R"({"version": "3"})", R"({"version": 3.5})", R"({"version": 3.0})",
                                   R"({"version": null})", R"({"item": {"version": 3}})", R"([{"version": 3}])"}) {
        EXPECT_THAT(etags_of(Response::json(200, body)), testing::Each("")) << body;
    }
    EXPECT_THAT(etags_of(Response::json(409, R"({"version": 3})")), testing::Each(""));
}

TEST_F(ETags, DoNotComeFromTheFirstOfSeveralDocuments) {
    Response response{200, {}, "{\"version\": 3}\n{\"version\": 4}\n"};
    response.headers.set("Content-Type", "application/x-ndjson");
    EXPECT_THAT(etags_of(response), testing::Each(""));
}

}  // namespace
