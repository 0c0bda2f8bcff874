// Reads the tokens of a JSON text, and prints each one as jsonb_out does.
#pragma once

#include <algorithm>
#include <charconv>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <optional>
#include <string_view>

#include "core/json_bytes.hpp"
#include "json/numeric_format.hpp"
#include "pg/server.hpp"

namespace idempotency {

/// A function that reads a token returns false or nothing if the input has something else there, or something that we
/// leave to jsonb_in.
class JsonScanner {
public:
    /// The input is padded with NULs, at which every loop stops. We look at most one block beyond the first NUL.
    [[nodiscard]] static constexpr std::size_t input_size(std::size_t json_size) noexcept {
        return json_size + json_bytes::slack;
    }

    /// Printing adds at most one space for each byte, never makes an escape longer, and writes at most one block ahead.
    [[nodiscard]] static constexpr std::size_t output_size(std::size_t json_size) noexcept {
        return 2 * json_size + json_bytes::slack;
    }

    /// @param input input_size() bytes for a copy of `json`, in which the strings are decoded
    /// @param output output_size() bytes for the printed tokens
    JsonScanner(std::string_view json, char* input, char* output) noexcept
        : in_(input), end_(input + json.size()), out_(output) {
        std::memcpy(input, json.data(), json.size());
        std::memset(input + json.size(), 0, json_bytes::slack);
    }

    /// Skips white space, and returns the first byte of the next token.
    char peek() noexcept {
        if (static_cast<unsigned char>(*in_) <= ' ') [[unlikely]] {
            in_ += json_bytes::skip_white_space(in_, end_) - in_;
        }
        return *in_;
    }

    [[nodiscard]] bool is_at_end() noexcept { return peek() == '\0' && in_ == end_; }

    /// Reads the expected bracket or quote.
    bool delimiter(char expected) noexcept {
        if (peek() != expected) {
            return false;
        }
        *out_++ = *in_++;
        return true;
    }

    /// Reads the expected comma or colon, and prints it with a space after it.
    bool separator(char expected) noexcept {
        if (!delimiter(expected)) {
            return false;
        }
        *out_++ = ' ';
        return true;
    }

    /// Reads true, false or null. Call peek() first.
    bool word(std::string_view expected) noexcept {
        if (std::memcmp(in_, expected.data(), expected.size()) != 0) {
            return false;
        }
        print(expected);
        in_ += expected.size();
        return true;
    }

    /// Reads a number without an exponent. An exponent stays unread, so the next token fails and the input is left to
    /// jsonb_in, as intended. Call peek() first.
    std::optional<numeric_format::Decimal> number() noexcept {
        const char* const begin = in_;
        const bool is_negative = skip('-');
        const std::string_view integer = digits();
        if (integer.empty() || (integer.size() > 1 && integer.front() == '0')) {
            return std::nullopt;
        }
        std::string_view fraction;
        if (skip('.')) {
            fraction = digits();
            if (fraction.empty()) {
                return std::nullopt;
            }
        }
        if (integer.size() + fraction.size() > numeric_format::decimals_max) {
            return std::nullopt;
        }
        if (is_negative && integer == "0" && fraction.find_first_not_of('0') == std::string_view::npos) {
            return std::nullopt;  // PostgreSQL prints -0 without its sign
        }
        out_ = json_bytes::copy_blocks(begin, in_ - begin, out_);
        return numeric_format::Decimal{is_negative, integer, fraction};
    }

    /// @return the decoded string, which lies in the input buffer
    std::optional<std::string_view> string() noexcept {
        if (!delimiter('"')) {
            return std::nullopt;
        }
        const char* const begin = in_;
        for (std::size_t plain = json_bytes::block_size; plain == json_bytes::block_size;) {
            plain = json_bytes::copy_plain(in_, out_);
            in_ += plain;
            out_ += plain;
        }
        char* decoded = in_;  // decode in place, since a decoded string is never longer than its input
        while (*in_ != '"') {
            if (static_cast<unsigned char>(*in_) < ' ') {
                return std::nullopt;
            }
            if (*in_ != '\\') {
                *out_++ = *decoded++ = *in_++;
            } else if (!escape(decoded)) {
                return std::nullopt;
            }
        }
        *out_++ = *in_++;
        return std::string_view(begin, decoded);
    }

    /// The end of the output that has been printed so far.
    [[nodiscard]] char* printed_end() const noexcept { return out_; }

private:
    void print(std::string_view bytes) noexcept { out_ = std::ranges::copy(bytes, out_).out; }

    bool skip(char expected) noexcept {
        if (*in_ != expected) {
            return false;
        }
        ++in_;
        return true;
    }

    std::string_view digits() noexcept {
        const char* const begin = in_;
        while (json_bytes::is_digit(*in_)) {
            ++in_;
        }
        return {begin, in_};
    }

    bool escape(char*& decoded) noexcept {
        constexpr std::string_view letters = "\"\\bfnrt";
        constexpr std::string_view meanings = "\"\\\b\f\n\r\t";
        const char letter = in_[1];
        if (letter == 'u') {
            return unicode_escape(decoded);
        }
        if (letter == '/') {
            *out_++ = *decoded++ = '/';
        } else if (const std::size_t found = letters.find(letter); found != std::string_view::npos) {
            print({in_, 2});
            *decoded++ = meanings[found];
        } else {
            return false;
        }
        in_ += 2;
        return true;
    }

    bool unicode_escape(char*& decoded) noexcept {
        pg_wchar code = code_unit();
        if (is_utf16_surrogate_first(code)) {
            const pg_wchar second = code_unit();
            code = is_utf16_surrogate_second(second) ? surrogate_pair_to_codepoint(code, second) : 0;
        }
        const bool is_printed_as_escape = code < ' ' || code == '"' || code == '\\';
        if (is_printed_as_escape || is_utf16_surrogate_second(code) || GetDatabaseEncoding() != PG_UTF8) {
            return false;
        }
        const char* const begin = decoded;
        decoded = json_bytes::write_utf8(code, decoded);
        print({begin, decoded});
        return true;
    }

    /// @return the number in an escape such as \u00e9, or 0 if the input does not continue with such an escape
    pg_wchar code_unit() noexcept {
        constexpr int size = 6;
        std::uint16_t code = 0;
        if (in_[0] != '\\' || in_[1] != 'u' || std::from_chars(in_ + 2, in_ + size, code, 16).ptr != in_ + size) {
            return 0;
        }
        in_ += size;
        return code;
    }

    char* in_;
    const char* end_;
    char* out_;
};

}  // namespace idempotency
