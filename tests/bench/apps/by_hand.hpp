// The ways to run a handler on libpq alone: without a key, and with the statements of workload.py.
// They prepare their statements and send them together, as Stage does.
#pragma once

#include <libpq-fe.h>
#include <openssl/sha.h>

#include <cstdlib>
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

    /// The third value is in binary format.
    void send_with_bytes(std::string_view sql, const char* first, const char* second, const std::string& bytes) {
        const int lengths[] = {0, 0, static_cast<int>(bytes.size())};
        const int formats[] = {0, 0, 1};
        send_with_formats(sql, {first, second, bytes.data()}, lengths, formats);
    }

    /// Ends a round trip.
    /// @return the last column of its last row, or nothing if it had no row
    std::string flush() {
        std::string value;
        PQpipelineSync(connection_.get());
        for (ExecStatusType status = PGRES_EMPTY_QUERY; status != PGRES_PIPELINE_SYNC;) {
            const std::unique_ptr<PGresult, decltype(&PQclear)> result(PQgetResult(connection_.get()), PQclear);
            status = result ? PQresultStatus(result.get()) : PGRES_EMPTY_QUERY;
            if (status == PGRES_FATAL_ERROR || PQstatus(connection_.get()) != CONNECTION_OK) {
                throw std::runtime_error(PQerrorMessage(connection_.get()));
            }
            if (PQntuples(result.get()) > 0) {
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
    const std::string& body;
    const char* sku;
    const std::vector<std::string>& statements;
    const std::string& response;
};

/// Runs a request, and returns the body of its response.
using Way = std::string (*)(Pipeline&, const Request&);

inline void run_handler(Pipeline& pipeline, const Request& request) {
    for (const std::string& sql : request.statements) {
        pipeline.send(sql, {request.sku});
        pipeline.flush();
    }
}

/// BEGIN travels with the first statement.
inline std::string without_key(Pipeline& pipeline, const Request& request) {
    pipeline.send("BEGIN");
    run_handler(pipeline, request);
    pipeline.send("COMMIT");
    pipeline.flush();
    return request.response;
}

inline std::string with_sql(Pipeline& pipeline, const Request& request) {
    static const char* const expire = std::getenv("SQL_EXPIRE");
    static const char* const claim = std::getenv("SQL_CLAIM");
    static const char* const find = std::getenv("SQL_FIND");
    static const char* const store = std::getenv("SQL_STORE");
    std::string hash(SHA256_DIGEST_LENGTH, 0);
    SHA256(reinterpret_cast<const unsigned char*>(request.body.data()), request.body.size(),
           reinterpret_cast<unsigned char*>(hash.data()));

    pipeline.send("BEGIN");
    if (expire != nullptr) {
        pipeline.send(expire, {request.user, request.key});
    }
    pipeline.send_with_bytes(claim, request.user, request.key, hash);
    if (pipeline.flush().empty()) {
        pipeline.send_with_bytes(find, request.user, request.key, hash);
        pipeline.send("ROLLBACK");
        return pipeline.flush();
    }
    run_handler(pipeline, request);
    pipeline.send_with_bytes(store, request.user, request.key, request.response);
    pipeline.send("COMMIT");
    pipeline.flush();
    return request.response;
}

}  // namespace by_hand
