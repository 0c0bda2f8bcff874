// idempotency_fingerprint and idempotency_key, on the core that the client library uses too.
#include "idempotency/core/fingerprint.hpp"

#include <string>
#include <vector>

#include "idempotency/core/key.hpp"
#include "pg/encoding.hpp"

namespace idempotency {
namespace {

/// Long documents stop for a query cancel or a shutdown.
bool cancel_pending() { return QueryCancelPending != 0 || ProcDiePending != 0; }

Datum fingerprint_of(std::string_view method, std::string_view path, std::string_view body) {
    if (method.empty()) {
        pg::fail(ERRCODE_INVALID_PARAMETER_VALUE, "method must not be empty", {},
                 "Pass the method of the request, such as 'POST'.");
    }
    if (!path.starts_with('/') || path.find_first_of("?#") != std::string_view::npos) {
        pg::fail(ERRCODE_INVALID_PARAMETER_VALUE, "path must start with a slash and have no query",
                 "The fingerprint covers the path as the client sent it, up to the question mark.",
                 "Pass a path such as '/api/v1/orders'.");
    }
    Fingerprinter fingerprinter;
    auto value = fingerprinter.compute(method, path, body, {.cancelled = cancel_pending});
    if (!value) {
        pg::check_for_interrupts();  // returns if the server does not act on a cancel just now
        value = fingerprinter.compute(method, path, body);
    }
    const Fingerprint& hash = value.value();
    return pg::text_datum({reinterpret_cast<const char*>(hash.data()), hash.size()});
}

}  // namespace
}  // namespace idempotency

PG_ENTRY(idempotency_fingerprint, BYTEAOID, TEXTOID, TEXTOID, BYTEAOID) {
    const pg::Arguments arguments(fcinfo);
    return idempotency::fingerprint_of(arguments.bytes(0, "method"), arguments.bytes(1, "path"),
                                       arguments.bytes_or_empty(2));
}

PG_ENTRY(idempotency_fingerprint_of_text, BYTEAOID, TEXTOID, TEXTOID, TEXTOID) {
    const pg::Arguments arguments(fcinfo);
    return idempotency::fingerprint_of(arguments.bytes(0, "method"), arguments.bytes(1, "path"),
                                       pg::utf8_of(arguments.bytes_or_empty(2)));
}

PG_ENTRY(idempotency_key, UUIDOID, TEXTARRAYOID) {
    const pg::Arguments arguments(fcinfo);
    std::vector<std::string_view> parts;
    for (const std::string_view part : arguments.texts(0, "parts")) {
        parts.push_back(pg::utf8_of(part));
    }
    const idempotency::Uuid key = idempotency::derived_key(parts);
    return pg::make([&] { return datumCopy(pg::uuid_datum(key), false, UUID_LEN); });
}
