// Reads usual JSON in one pass, as jsonb and as the text that PostgreSQL prints for that.
// Used by http_response.
#pragma once

#include <optional>
#include <string_view>

#include "pg/arguments.hpp"

namespace idempotency {

struct ReadJson {
    Datum value;  ///< jsonb, the same bytes as from jsonb_in
    Datum text;   ///< text, the same bytes as from jsonb_out
};

/// The two functions of the server take about three times as long.
/// @param json in the encoding of the database
/// @return nothing if it is invalid or unusual: a scalar, an exponent, a duplicate member, more than 1 MB. Leave that
///   to jsonb_in.
[[nodiscard]] std::optional<ReadJson> read_usual_json(std::string_view json);

}  // namespace idempotency
