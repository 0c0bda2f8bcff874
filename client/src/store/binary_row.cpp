// Splits a record, and reads an integer in network byte order.
#include "binary_row.hpp"

#include <cstdint>

namespace idempotency::store {

// A binary record has the number of columns, and then each column's type, size and value.
std::array<std::optional<std::string_view>, 5> columns_of(std::string_view record) {
    const auto take = [&record](std::size_t size) {
        const std::string_view bytes = record.substr(0, size);
        record.remove_prefix(bytes.size());
        return bytes;
    };
    std::array<std::optional<std::string_view>, 5> columns;
    const auto count = static_cast<std::size_t>(integer_in(take(4)));
    for (std::size_t column = 0; column < count; ++column) {
        take(4);
        if (const int size = integer_in(take(4)); size >= 0) {  // else it is NULL
            columns.at(column) = take(static_cast<std::size_t>(size));
        }
    }
    return columns;
}

int integer_in(std::string_view bytes) {
    std::uint32_t value = 0;
    for (const char byte : bytes) {
        value = value << 8 | static_cast<unsigned char>(byte);
    }
    return static_cast<int>(value);
}

}  // namespace idempotency::store
