// Operation::final_statuses: further errors that a retry gets again.
// Run by tests/integration/run.sh.
#include "stage_fixture.hpp"

using FinalStatuses = StageTest;

TEST_F(FinalStatuses, AreStoredWithoutTheirWrites) {
    operation.final_statuses = {402, 451};
    for (const std::string& secret : {std::string(), std::string(32, 's')}) {
        options.secret = secret;
        use(pool);
        for (const int status : operation.final_statuses) {
            const std::string key = new_key();
            const Response first = send(request(key), responding(status));
            EXPECT_EQ(first.status, status);
            expect_same_response(first, send(request(key), creating()));
        }
    }
    EXPECT_EQ(effects(), 0);
}

TEST_F(FinalStatuses, LeaveOtherStatusesTemporary) {
    operation.final_statuses = {451};
    const std::string key = new_key();
    EXPECT_EQ(send(request(key), responding(402)).status, 402);
    EXPECT_EQ(send(request(key), creating()).status, 201);
}

TEST_F(FinalStatuses, ThatARetryCanCureAreRefusedBeforeTheHandler) {
    operation.temporary_statuses = {423};
    for (const int status : {201, 307, 401, 423, 428, 429, 500, 503}) {
        operation.final_statuses = {402, status};
        EXPECT_EQ(send(request(new_key()), creating()).status, 500);
        EXPECT_EQ(logged("final_statuses cannot have " + std::to_string(status)), 1);
    }
    EXPECT_EQ(runs, 0);
}
