// Calls the functions of sql/requests/cookies.sql.
#include "http/cookies.hpp"

#include "http/protocol.hpp"

namespace idempotency::cookies {

void store(const char* schema, const Uuid& principal_id, const Uuid& key, const std::string& headers,
           const Members& response) {
    static pg::Statement statement("SELECT %s.idempotency_store_cookies($1, $2, $3, $4::pg_catalog.json, $5)");
    if (response.strings("cookies").empty() || response.boolean("secret")) {
        return;
    }
    const pg::Spi spi;
    statement.execute(schema, {keys_parameter(schema), principal_id, key, headers, {JSONBOID, response.datum()}},
                      pg::Sees::now);
}

std::string add_to(const char* schema, const std::string& headers, const Response& stored) {
    static pg::Statement statement("SELECT %s.idempotency_with_cookies($1::pg_catalog.json, $2, $3)");
    const pg::Spi spi;
    statement.execute(schema, {headers, {INT4OID, Int32GetDatum(stored.status)}, {JSONBOID, stored.body}},
                      pg::Sees::now);
    const Datum with_cookies = pg::column(1).value();
    return pg::call([&] { return TextDatumGetCString(with_cookies); });
}

}  // namespace idempotency::cookies
