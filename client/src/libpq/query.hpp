// The queries of the protocol as statements for libpq, and their rows.
#pragma once

#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "idempotency/service.hpp"
#include "idempotency/transaction.hpp"

namespace idempotency {

inline std::vector<Parameter> parameters_of(protocol::Values values, bool ends_with_bytes = false) {
    std::vector<Parameter> parameters;
    parameters.reserve(values.size());
    for (std::optional<std::string>& value : values) {
        if (!value) {
            parameters.emplace_back(std::nullopt);
        } else if (ends_with_bytes && &value == &values.back()) {
            parameters.push_back(Parameter::binary(*value));
        } else {
            parameters.emplace_back(*std::move(value));
        }
    }
    return parameters;
}

/// The first row of a result, or no values if the result has no row.
inline protocol::Values first_row_of(const Rows& rows) {
    protocol::Values row;
    for (std::size_t column = 0; !rows.empty() && column < rows.columns(); ++column) {
        row.push_back(rows[0][column].as<std::optional<std::string>>());
    }
    return row;
}

}  // namespace idempotency
