// Checks the syntax of parameters by hand, because std::regex takes longer to compile than the rest of this folder.
#include "core/key_parameters.hpp"

#include <cstddef>

namespace idempotency {
namespace {

/// Each function removes what it has read from the front of the text.
class ParameterReader {
public:
    explicit ParameterReader(std::string_view text) : rest_(text) {}

    bool read_to_the_end() {
        while (take(";")) {
            while (take(" ")) {}
            if (!take_name() || (take("=") && !take_value())) {
                return false;
            }
        }
        return rest_.empty();
    }

private:
    static bool is_digit(char c) { return c >= '0' && c <= '9'; }
    static bool is_hex(char c) { return is_digit(c) || (c >= 'a' && c <= 'f'); }
    static bool is_lower(char c) { return c >= 'a' && c <= 'z'; }
    static bool is_letter(char c) { return is_lower(c) || (c >= 'A' && c <= 'Z'); }
    static bool is_lower_or_digit(char c) { return is_lower(c) || is_digit(c); }
    static bool is_letter_or_digit(char c) { return is_letter(c) || is_digit(c); }
    static bool is_printable(char c) { return c >= ' ' && c <= '~'; }

    bool take(std::string_view start) {
        const bool has_it = rest_.starts_with(start);
        rest_.remove_prefix(has_it ? start.size() : 0);
        return has_it;
    }

    /// Takes a character of this kind, or one of these signs.
    bool take_one(bool (*is_kind)(char), std::string_view signs = "") {
        const bool fits = !rest_.empty() && (is_kind(rest_[0]) || signs.contains(rest_[0]));
        rest_.remove_prefix(fits ? 1 : 0);
        return fits;
    }

    /// @return how many characters it has taken
    std::size_t take_all(bool (*is_kind)(char), std::string_view signs = "") {
        std::size_t count = 0;
        while (take_one(is_kind, signs)) {
            ++count;
        }
        return count;
    }

    bool take_name() {
        const bool begins_well = take_one(is_lower, "*");
        take_all(is_lower_or_digit, "_.*-");
        return begins_well;
    }

    bool take_value() {
        if (take("\"")) {
            return take_rest_of_string();
        }
        if (take("%\"")) {
            return take_rest_of_display_string();
        }
        if (take(":")) {  // bytes in base64
            take_all(is_letter_or_digit, "+/=");
            return take(":");
        }
        if (take_one(is_letter, "*")) {  // a token
            take_all(is_letter_or_digit, "-!#$%&'*+.^_`|~:/");
            return true;
        }
        return take("?0") || take("?1") || take_number_or_date();
    }

    bool take_rest_of_string() {
        while (!take("\"")) {
            const bool is_valid = take("\\") ? take("\"") || take("\\") : take_one(is_printable);
            if (!is_valid) {
                return false;
            }
        }
        return true;
    }

    bool take_rest_of_display_string() {
        while (!take("\"")) {
            const bool is_valid = take("%") ? take_all(is_hex) >= 2 : take_one(is_printable);
            if (!is_valid) {
                return false;
            }
        }
        return true;
    }

    bool take_number_or_date() {
        const bool is_date = take("@");
        take("-");
        const std::size_t digits = take_all(is_digit);
        if (is_date || !take(".")) {
            return digits >= 1 && digits <= 15;
        }
        const std::size_t decimals = take_all(is_digit);
        return digits >= 1 && digits <= 12 && decimals >= 1 && decimals <= 3;
    }

    std::string_view rest_;
};

}  // namespace

bool are_key_parameters(std::string_view text) noexcept { return ParameterReader(text).read_to_the_end(); }

}  // namespace idempotency
