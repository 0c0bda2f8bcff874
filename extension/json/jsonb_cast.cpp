// idempotency_jsonb: the cast from text to jsonb, with a faster parser for the usual documents.
#include <optional>
#include <string_view>

#include "json/json_reader.hpp"
#include "pg/arguments.hpp"

PG_ENTRY(idempotency_jsonb, JSONBOID, TEXTOID) {
    const std::string_view json = pg::Arguments(fcinfo).bytes(0, "document");
    if (const std::optional<Datum> usual = idempotency::jsonb_of_usual_json(json)) {
        return *usual;
    }
    // jsonb_in reads all other documents, and so it raises every error about the input.
    return pg::make([&] { return DirectFunctionCall1(jsonb_in, CStringGetDatum(pnstrdup(json.data(), json.size()))); });
}
