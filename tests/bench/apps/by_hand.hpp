// The ways to run a handler on libpq alone: without a key, with SQL by hand, and with calls of our functions.
// They prepare their statements and send them together, as Stage does. The fingerprint costs them nothing.
#pragma once

#include <libpq-fe.h>

#include <functional>
#include <initializer_list>
#include <map>
#include <memory>
#include <stdexcept>
#include <string>
#include <string_view>
#include <vector>

namespace by_hand {

/// A connection that sends prepared statements together.
class Pipeline {
public:
    Pipeline() : connection_(PQconnectdb(""), PQfinish) { PQenterPipelineMode(connection_.get()); }

    void send(std::string_view sql, std::initializer_list<const char*> values = {}) {
        send_with_formats(sql, values, nullptr, nullptr);
    }

    /// The third value is a bytea.
    void send_with_bytes(std::string_view sql, const char* first, const char* second, const std::string& bytes) {
        const int lengths[] = {0, 0, static_cast<int>(bytes.size())};
        const int formats[] = {0, 0, 1};
        send_with_formats(sql, {first, second, bytes.data()}, lengths, formats);
    }

    /// Ends a round trip.
    /// @return the last column of its last row
    std::string flush() {
        std::string value;
        PQpipelineSync(connection_.get());
        for (ExecStatusType status = PGRES_EMPTY_QUERY; status != PGRES_PIPELINE_SYNC;) {
            const std::unique_ptr<PGresult, decltype(&PQclear)> result(PQgetResult(connection_.get()), PQclear);
            status = result ? PQresultStatus(result.get()) : PGRES_EMPTY_QUERY;
            if (status == PGRES_FATAL_ERROR || PQstatus(connection_.get()) != CONNECTION_OK) {
                throw std::runtime_error(PQerrorMessage(connection_.get()));
            }
            if (status == PGRES_TUPLES_OK) {
                value = PQgetvalue(result.get(), 0, PQnfields(result.get()) - 1);
            }
        }
        return value;
    }

private:
    void send_with_formats(std::string_view sql, std::initializer_list<const char*> values, const int* lengths,
                           const int* formats) {
        auto prepared = names_.find(sql);
        if (prepared == names_.end()) {
            prepared = names_.emplace(sql, std::to_string(names_.size())).first;
            PQsendPrepare(connection_.get(), prepared->second.c_str(), prepared->first.c_str(), 0, nullptr);
        }
        const int binary_result = 1;
        PQsendQueryPrepared(connection_.get(), prepared->second.c_str(), static_cast<int>(values.size()),
                            values.begin(), lengths, formats, binary_result);
    }

    std::unique_ptr<PGconn, decltype(&PQfinish)> connection_;
    std::map<std::string, std::string, std::less<>> names_;  ///< of the statements
};

struct Request {
    const char* user;
    const char* key;
    const char* sku;
    const std::vector<std::string>& statements;
    const std::string& response;
};

/// Runs a request, and returns the status of its response.
using Way = int (*)(Pipeline&, const Request&);

inline void run_handler(Pipeline& pipeline, const Request& request) {
    for (const std::string& sql : request.statements) {
        pipeline.send(sql, {request.sku});
        pipeline.flush();
    }
}

inline int commit(Pipeline& pipeline) {
    pipeline.send("COMMIT");
    pipeline.flush();
    return 201;
}

/// BEGIN travels with the first statement.
inline int without_key(Pipeline& pipeline, const Request& request) {
    pipeline.send("BEGIN");
    run_handler(pipeline, request);
    return commit(pipeline);
}

inline int insert_and_update_key(Pipeline& pipeline, const Request& request) {
    pipeline.send(
        "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at)"
        " VALUES ($1, $2, 'orders.create', sha256('x'), now() + interval '1 day') ON CONFLICT DO NOTHING",
        {request.user, request.key});
    pipeline.flush();
    run_handler(pipeline, request);
    pipeline.send(
        "UPDATE idempotency_keys SET state = 'completed', response_status = 201, response_body = $3"
        " WHERE principal_id = $1 AND key = $2",
        {request.user, request.key, request.response.c_str()});
    return commit(pipeline);
}

inline int with_sql(Pipeline& pipeline, const Request& request) {
    pipeline.send("BEGIN");
    return insert_and_update_key(pipeline, request);
}

inline int with_sql_and_expiry(Pipeline& pipeline, const Request& request) {
    pipeline.send("BEGIN");
    pipeline.send("DELETE FROM idempotency_keys WHERE principal_id = $1 AND key = $2 AND expires_at <= now()",
                  {request.user, request.key});
    return insert_and_update_key(pipeline, request);
}

inline void begin_and_run_handler(Pipeline& pipeline, const Request& request) {
    pipeline.send("BEGIN");
    pipeline.send("SELECT outcome FROM idempotency_begin($1, $2, 'orders.create', sha256('x'))",
                  {request.user, request.key});
    pipeline.flush();
    run_handler(pipeline, request);
}

inline int with_begin_and_complete(Pipeline& pipeline, const Request& request) {
    begin_and_run_handler(pipeline, request);
    pipeline.send("SELECT idempotency_complete($1, $2, 201, $3)",
                  {request.user, request.key, request.response.c_str()});
    return commit(pipeline);
}

/// The handler ends with a final error.
inline int with_save_final(Pipeline& pipeline, const Request& request) {
    begin_and_run_handler(pipeline, request);
    pipeline.send("ROLLBACK");
    pipeline.send("SELECT response_body FROM idempotency_save_final($1, $2, 'orders.create', sha256('x'), 422, $3)",
                  {request.user, request.key, request.response.c_str()});
    pipeline.flush();
    return 422;
}

/// The statements of docs/protocol.md.
inline int with_protocol(Pipeline& pipeline, const Request& request) {
    const std::string facts = std::string(R"({"user":")") + request.user + R"(","key":")" + request.key +
                              R"(","action":"orders.create","fingerprint":")" + std::string(64, 'a') + R"("})";
    pipeline.send("BEGIN");
    pipeline.send("SELECT (r).* FROM (SELECT idempotency_open($1) AS r OFFSET 0) AS opened", {facts.c_str()});
    pipeline.send("SAVEPOINT operation");
    const std::string claim = pipeline.flush();
    run_handler(pipeline, request);
    pipeline.send_with_bytes(
        "SELECT (r).* FROM (SELECT idempotency_close($1, $2, $3) AS r OFFSET 0) AS closed", claim.c_str(),
        R"({"status":201,"headers":{"content-type":"application/json; charset=utf-8"}})", request.response);
    return commit(pipeline);
}

inline const std::map<std::string, Way> ways{
    {"no key", without_key},
    {"SQL by hand", with_sql},
    {"SQL by hand, with expiry", with_sql_and_expiry},
    {"begin and complete", with_begin_and_complete},
    {"save_final", with_save_final},
    {"protocol", with_protocol},
};

}  // namespace by_hand
