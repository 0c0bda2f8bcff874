// Reads the error in a result of libpq. It is not part of the interface.
#pragma once

#include <libpq-fe.h>

#include <string>

#include "idempotency/error.hpp"

namespace idempotency::detail {

/// @param code such as PG_DIAG_SQLSTATE
/// @return an empty text if the result lacks that field
[[nodiscard]] inline std::string field(const PGresult* result, int code) {
    const char* const text = PQresultErrorField(result, code);
    return text != nullptr ? text : "";
}

/// The error that PostgreSQL has sent. Its SQLSTATE is empty if the error comes from libpq itself.
[[nodiscard]] inline Error error_in(const PGresult* result) {
    return {field(result, PG_DIAG_SQLSTATE), field(result, PG_DIAG_MESSAGE_PRIMARY),
            field(result, PG_DIAG_MESSAGE_DETAIL), field(result, PG_DIAG_MESSAGE_HINT),
            field(result, PG_DIAG_CONSTRAINT_NAME)};
}

}  // namespace idempotency::detail
