// A fast path for common JSON texts. One pass yields both the jsonb value and the text that PostgreSQL prints for it.
#pragma once

#include <optional>
#include <string_view>

#include "pg/arguments.hpp"

namespace idempotency {

struct ReadJson {
    Datum value;  ///< jsonb, the same bytes as from jsonb_in
    Datum text;   ///< text, the same bytes as from jsonb_out
};

/// Does the work of jsonb_in and jsonb_out, several times as fast.
/// @param json a JSON text in the encoding of the database
/// @return nothing if the text is invalid or unusual: for example, if it is a scalar, has an exponent or a duplicate
///   member, or is longer than 1 MB. The caller then uses jsonb_in.
[[nodiscard]] std::optional<ReadJson> read_usual_json(std::string_view json);

/// Like read_usual_json(), for a caller that does not need the text.
[[nodiscard]] std::optional<Datum> jsonb_of_usual_json(std::string_view json);

}  // namespace idempotency
