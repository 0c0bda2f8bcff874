// Every SQLSTATE that the server knows, thrown by a handler, gets the response that docs/errors.md says.
// Run by tests/integration/run.sh.
#include <map>
#include <regex>
#include <sstream>

#include "manual.hpp"
#include "stage_fixture.hpp"

namespace {

/// The status for each SQLSTATE and each class in the manual's table. The row for all others has the key "".
std::map<std::string, int> documented() {
    const std::regex code(R"(\b([0-9A-Z]{5}|\d[0-9A-Z])\b)");
    const std::regex three_digits(R"(\b\d{3}\b)");
    std::istringstream rows(read_manual("rows uncaught-sqlstates"));
    std::map<std::string, int> statuses;
    for (std::string codes, response; std::getline(rows, codes, '\t') && std::getline(rows, response);) {
        std::smatch number;
        EXPECT_TRUE(std::regex_search(response, number, three_digits)) << response;
        const int status = std::stoi(number.str());
        if (!std::regex_search(codes, code)) {
            statuses[""] = status;
        }
        for (std::sregex_iterator found(codes.begin(), codes.end(), code); found != std::sregex_iterator(); ++found) {
            statuses[found->str()] = status;
        }
    }
    return statuses;
}

int documented_status(const std::map<std::string, int>& statuses, const std::string& sqlstate) {
    for (const std::string& code : {sqlstate, sqlstate.substr(0, 2)}) {
        if (statuses.contains(code)) {
            return statuses.at(code);
        }
    }
    return statuses.at("");
}

}  // namespace

using Sqlstates = StageTest;

TEST_F(Sqlstates, OfAHandlerGetTheDocumentedResponse) {
    const auto statuses = documented();
    // Ours, and those of the server's own list.
    std::istringstream sqlstates("IK001 IK002 IK003 IK004 IK005 " + database.value(R"(
        SELECT string_agg(code[1], ' ')
        FROM pg_config, regexp_matches(pg_read_file(setting || '/errcodes.txt'), '^([0-9A-Z]{5}) +E ', 'gn') AS code
        WHERE name = 'SHAREDIR')"));
    int tried = 0;
    for (std::string sqlstate; sqlstates >> sqlstate; ++tried) {
        Request sent = request(new_key());
        sent.headers.set("Correlation-Id", "one");  // a random one may contain the digits of an SQLSTATE
        const Response response = send(sent, [&](const Request&, Context& context) {
            context.transaction().execute("INSERT INTO effects VALUES ('before the error')");
            raise(context, sqlstate);
            return Response::json(201, "{}");
        });
        EXPECT_EQ(response.status, documented_status(statuses, sqlstate)) << sqlstate;
        EXPECT_EQ(header(response, "Content-Type"), "application/problem+json");
        EXPECT_EQ(response.body.find(sqlstate), std::string::npos) << "the client is not told";
        EXPECT_EQ(header(response, "Retry-After") != "", response.status == 503 || response.status == 409) << sqlstate;
    }
    EXPECT_GT(tried, 200);
    EXPECT_EQ(keys() + effects(), 0);
}
