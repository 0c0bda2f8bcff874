// Packs the parameters of a query into one JSON array, and its columns into another.
#include "text_query.hpp"

#include <format>
#include <nlohmann/json.hpp>

#include "idempotency/error.hpp"

namespace idempotency::store {

using nlohmann::json;

TextQuery as_text(const protocol::Query& query) {
    std::string sql = query.sql;
    json parameters = json::array();
    for (const std::optional<std::string>& value : query.values) {
        const std::string element = std::format("(parameters ->> {})::", parameters.size());
        parameters.push_back(value ? json(*value) : json());
        const std::string placeholder = std::format("${}::", parameters.size());
        sql.replace(sql.rfind(placeholder), placeholder.size(), element);
    }
    return {"SELECT coalesce((SELECT pg_catalog.json_agg(value) FROM (" + sql +
                ") AS result, pg_catalog.json_each_text(pg_catalog.to_json(result)))::pg_catalog.text, '[]')"
                " FROM CAST($1::pg_catalog.text AS jsonb) AS parameters",
            parameters.dump(-1, ' ', false, json::error_handler_t::replace)};
}

protocol::Values row_in(const std::string& result) {
    const json columns = json::parse(result, nullptr, false);
    if (!columns.is_array()) {
        throw ProgramError("the function that runs a statement has to return the whole value of its only row");
    }
    protocol::Values row;
    for (const json& column : columns) {
        row.push_back(column.is_null() ? std::nullopt : std::optional(column.get<std::string>()));
    }
    return row;
}

}  // namespace idempotency::store
