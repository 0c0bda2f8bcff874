// Handlers that use libpq itself, or change their transaction, in ways that must not disturb our statements.
// Run by tests/integration/run.sh.
#include <libpq-fe.h>

#include "stage_fixture.hpp"

namespace {

/// All requests use one connection, so later ones find our statements prepared.
class NativeHandle : public StageTest {
protected:
    NativeHandle() { use(single); }

    /// Reads the result of the COPY, but not the null pointer after it.
    static ExecStatusType copy(PGconn* connection, std::string_view rows) {
        PQclear(PQexec(connection, "COPY effects FROM STDIN"));
        PQputCopyData(connection, rows.data(), static_cast<int>(rows.size()));
        PQputCopyEnd(connection, nullptr);
        const std::unique_ptr<PGresult, decltype(&PQclear)> result(PQgetResult(connection), PQclear);
        return PQresultStatus(result.get());
    }

    idempotency::Pool single{database.conninfo(), 1};
};

}  // namespace

TEST_F(NativeHandle, CanReadRowsOneByOne) {
    int hooks = 0;
    const Handler exporting = [&](const Request&, Context& context) {
        PGconn* const connection = context.transaction().native_handle();
        PQsendQuery(connection, "INSERT INTO effects VALUES ('a') RETURNING note");
        PQsetSingleRowMode(connection);
        while (PGresult* const row = PQgetResult(connection)) {
            PQclear(row);
        }
        context.on_commit([&] { ++hooks; });
        return created();
    };
    for (int i = 0; i < 2; ++i) {
        EXPECT_EQ(send(request(new_key()), exporting).status, 201);
    }
    EXPECT_EQ(notes(), "a,a");
    EXPECT_EQ(hooks, 2);
}

TEST_F(NativeHandle, CanLeaveTheEndOfACopyUnread) {
    const Handler importing = [](const Request&, Context& context) {
        PGconn* const connection = context.transaction().native_handle();
        {
            const Transaction undone = Transaction::begin(connection);
            copy(connection, "undone\n");
        }
        copy(connection, "a\n");
        write(context.transaction(), "b");
        copy(connection, "c\n");
        return created();
    };
    EXPECT_EQ(send(request(new_key()), importing).status, 201);
    EXPECT_EQ(send(request(""), importing).status, 201);
    EXPECT_EQ(notes(), "a,a,b,b,c,c");
}

TEST_F(NativeHandle, CanRefuseACopyThatHasFailed) {
    const Handler importing = [](const Request&, Context& context) {
        EXPECT_EQ(copy(context.transaction().native_handle(), "too\tmany\n"), PGRES_FATAL_ERROR);
        return context.problem(422, "bad_file", "A test.");
    };
    EXPECT_EQ(send(request(new_key()), importing).status, 422);
    EXPECT_EQ(keys(), 1);
}

TEST_F(NativeHandle, CanEndInAReadOnlyTransaction) {
    const Handler reporting = [](const Request&, Context& context) {
        write(context.transaction(), "a");
        context.transaction().execute("SET TRANSACTION READ ONLY");
        return created();
    };
    const std::string key = new_key();
    const Response first = send(request(key), reporting);
    EXPECT_EQ(first.status, 201);
    expect_same_response(first, send(request(key), reporting));
    EXPECT_EQ(notes(), "a");
}
