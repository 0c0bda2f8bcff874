// The form of a query that any database library can run, for AtMostOnce.
#pragma once

#include <string>

#include "idempotency/service.hpp"

namespace idempotency::store {

/// A query with one text parameter and one text result. Any database library can run such a query, so AtMostOnce uses
/// this form for the application's RunStatement.
struct TextQuery {
    std::string sql;
    std::string parameter;
};

/// Rewrites a query so that all its parameters travel in one text, and all its columns come back in one text.
/// @param query must not use the binary format, and must cast each parameter, as in $1::jsonb
[[nodiscard]] TextQuery as_text(const protocol::Query& query);
/// Decodes the result of a TextQuery. Returns the row that the original query, before as_text(), would have returned.
/// @throws ProgramError if the text is not the result of a TextQuery
[[nodiscard]] protocol::Values row_in(const std::string& result);

}  // namespace idempotency::store
