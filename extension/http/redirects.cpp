// Calls the functions of sql/requests/redirects.sql.
#include "http/redirects.hpp"

namespace idempotency::redirects {

std::optional<Uuid> follow(const char* schema, const Request& request) {
    static pg::Statement statement("SELECT %s.idempotency_follow_redirects($1, $2, $3, $4, $5)");
    const pg::Spi spi;
    statement.execute(schema,
                      {keys_parameter(schema),
                       request.principal_id,
                       request.key,
                       {TEXTOID, request.action},
                       {BYTEAOID, request.request_sha256}},
                      pg::Sees::now);
    const std::optional<Datum> key = pg::column(1);
    return key ? std::optional(pg::uuid_of(*key)) : std::nullopt;
}

void keep(const char* schema, const Request& request) {
    static pg::Statement statement("SELECT %s.idempotency_keep_redirects($1, $2, $3)");
    const pg::Spi spi;
    statement.execute(schema, {keys_parameter(schema), request.principal_id, request.key}, pg::Sees::now);
}

}  // namespace idempotency::redirects
