// Keeps the digits that canonical JSON rounds away, so that 1790000000000000001 and 1790000000000000002 have different
// fingerprints. docs/formats.md has the format.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "idempotency/core/fingerprint.hpp"

namespace idempotency::long_numbers {

/// Replaces each number that has more than 15 significant digits, and loses some as a double, with a string of them.
/// @param document JSON that has a canonical form
/// @return nothing if the document has no such number
[[nodiscard]] std::optional<std::string> quote(std::string_view document);

/// Whether canonical JSON has a wide number: one from 9e15 on, to which other integers can round. A plain fingerprint
/// of such a body is join(hash, hash), so that is_same_request() does not take its row for one of format 5.
[[nodiscard]] bool has_wide(std::string_view canonical) noexcept;

/// The fingerprint of a request with long numbers.
/// @param rounded the hash of the request as it was sent
/// @param exact   its hash after quote()
[[nodiscard]] Fingerprint join(const Fingerprint& rounded, const Fingerprint& exact) noexcept;

/// Whether a request with the fingerprint `given` is a retry of the one that has stored its key. Before format 6, a
/// request with long numbers stored the rounded hash. A library that seals does not mark wide numbers, but can meet a
/// plain row. sql/requests/long_numbers.sql has this function for SQL.
[[nodiscard]] bool is_same_request(std::string_view stored, std::string_view given) noexcept;

}  // namespace idempotency::long_numbers
