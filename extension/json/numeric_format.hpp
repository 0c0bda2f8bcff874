// Writes a decimal number in the binary format of the type numeric, as numeric_in does. PostgreSQL describes the format
// in numeric.c and does not export it. It cannot change, because pg_upgrade keeps the files of a table.
//
//     12345.60   is   varlena header | short, positive, scale 2, weight 1 | 1 | 2345 | 6000
//
// Each digit has 16 bits, and is in base 10000. The weight is the power of 10000 of the first digit, and the scale is
// the number of decimals to print. Digits that are 0 are omitted at both ends, so zero itself has none.
#pragma once

#include <cstddef>
#include <cstdint>
#include <cstring>
#include <string_view>

#include "pg/server.hpp"

namespace idempotency::numeric_format {

/// A number without an exponent.
struct Decimal {
    bool is_negative = false;   ///< never true for zero
    std::string_view integer;   ///< at least one decimal
    std::string_view fraction;  ///< the decimals after the point
};

/// Up to this many decimals, the scale and the weight fit into the short header, which is the only one that we write.
inline constexpr std::size_t decimals_max = 63;

inline constexpr std::size_t decimals_per_digit = 4;
inline constexpr std::size_t headers_size = VARHDRSZ + sizeof(std::uint16_t);

[[nodiscard]] inline std::uint16_t short_header(const Decimal& number, int weight) noexcept {
    constexpr unsigned is_short = 0x8000;
    constexpr unsigned is_negative = 0x2000;
    constexpr unsigned scale_shift = 7;
    constexpr unsigned weight_mask = 0x7F;  // in two's complement
    return static_cast<std::uint16_t>(is_short | (number.is_negative ? is_negative : 0) |
                                      number.fraction.size() << scale_shift |
                                      (static_cast<unsigned>(weight) & weight_mask));
}

/// Groups decimals into digits in base 10000, and writes those from the first one that is not 0.
class DigitWriter {
public:
    /// The groups are counted from the decimal point, so the first one can be short.
    DigitWriter(char* out, std::size_t integer_decimals) noexcept
        : begin_(out),
          next_(out),
          end_(out),
          weight_(static_cast<int>((integer_decimals - 1) / decimals_per_digit)),
          missing_((integer_decimals - 1) % decimals_per_digit + 1) {}

    void add(std::string_view decimals) noexcept {
        for (const char decimal : decimals) {
            digit_ = 10 * digit_ + (decimal - '0');
            if (--missing_ == 0) {
                write_digit();
            }
        }
    }

    /// Fills the last group with zeros.
    void finish() noexcept {
        if (missing_ != decimals_per_digit) {
            add({"000", missing_});
        }
    }

    /// The bytes up to the last digit that is not 0.
    [[nodiscard]] std::size_t size() const noexcept { return end_ - begin_; }
    [[nodiscard]] int weight() const noexcept { return size() == 0 ? 0 : weight_; }

private:
    void write_digit() noexcept {
        const auto digit = static_cast<std::int16_t>(digit_);
        if (digit == 0 && next_ == begin_) {
            --weight_;
        } else {
            std::memcpy(next_, &digit, sizeof digit);
            next_ += sizeof digit;
        }
        if (digit != 0) {
            end_ = next_;
        }
        digit_ = 0;
        missing_ = decimals_per_digit;
    }

    char* begin_;
    char* next_;
    char* end_;
    int weight_;
    std::size_t missing_;  ///< how many decimals the current digit still needs
    int digit_ = 0;
};

/// @param number has at most decimals_max decimals
/// @param out aligned to 4 bytes, with room for headers_size, and for 2 bytes per started group of 4 decimals on each
///   side of the point
/// @return the size of the numeric
[[nodiscard]] inline std::uint32_t write(const Decimal& number, char* out) noexcept {
    DigitWriter digits(out + headers_size, number.integer.size());
    digits.add(number.integer);
    digits.add(number.fraction);
    digits.finish();

    const auto size = static_cast<std::uint32_t>(headers_size + digits.size());
    const std::uint16_t header = short_header(number, digits.weight());
    SET_VARSIZE(out, size);
    std::memcpy(out + VARHDRSZ, &header, sizeof header);
    return size;
}

}  // namespace idempotency::numeric_format
