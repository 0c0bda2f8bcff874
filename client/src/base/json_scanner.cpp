// Follows the grammar of JSON, and leaves the decoding of escapes and numbers to nlohmann::json.
#include "json_scanner.hpp"

#include <algorithm>
#include <nlohmann/json.hpp>
#include <utility>

#include "core/json_bytes.hpp"

namespace idempotency {
namespace {

/// Each function that returns a bool reads one piece of the text, and says whether that piece was there and valid.
class JsonScanner {
public:
    explicit JsonScanner(std::string_view json) noexcept : in_(json.data()), end_(json.data() + json.size()) {
        word("\xEF\xBB\xBF");  // a parser may ignore a byte order mark
    }

    /// Skips white space, and returns whether the text ends there.
    bool end() noexcept {
        in_ = json_bytes::skip_white_space(in_, end_);
        return in_ == end_;
    }

    /// One character after optional white space.
    bool token(char expected) noexcept { return character(expected) || (!end() && character(expected)); }

    /// Reads a value with all that is in it, and returns its text.
    [[gnu::flatten]] std::optional<std::string_view> value() {
        end();
        JsonScanner copy = *this;  // the compiler can keep a local scanner in registers
        if (!copy.nested_values()) {
            return std::nullopt;
        }
        return std::string_view(std::exchange(in_, copy.in_), copy.in_);
    }

private:
    /// Uses no recursion, because a document can be nested deeply enough to overflow the stack.
    bool nested_values() {
        std::string closers;  // the brackets that the open arrays and objects wait for
        while (true) {
            const bool is_member = closers.ends_with('}');
            if ((is_member && !(token('"') && rest_of_string() && token(':'))) || end()) {
                return false;
            }
            if (*in_ == '{' || *in_ == '[') {
                const char closer = *in_++ == '{' ? '}' : ']';
                if (!token(closer)) {
                    closers += closer;
                    continue;
                }
            } else if (!scalar()) {
                return false;
            }
            for (; !closers.empty() && !token(','); closers.pop_back()) {
                if (!token(closers.back())) {
                    return false;
                }
            }
            if (closers.empty()) {
                return true;
            }
        }
    }

    bool scalar() noexcept {
        return character('"') ? rest_of_string() : word("true") || word("false") || word("null") || number();
    }

    bool number() noexcept {
        character('-');
        if (!(character('0') || digits()) || (character('.') && !digits())) {
            return false;
        }
        if (character('e') || character('E')) {
            (void)(character('+') || character('-'));
            return digits();
        }
        return true;
    }

    bool rest_of_string() noexcept {
        while (true) {
            char unused[json_bytes::block_size];
            for (std::size_t plain = sizeof unused; plain == sizeof unused && end_ - in_ >= std::ssize(unused);) {
                plain = json_bytes::copy_plain(in_, unused);
                in_ += plain;
            }
            if (character('"')) {
                return true;
            }
            if (in_ == end_ || !(character('\\') ? rest_of_escape() : unescaped())) {
                return false;
            }
        }
    }

    bool rest_of_escape() noexcept {
        if (!character('u')) {
            return in_ != end_ && std::string_view(R"("\/bfnrt)").contains(*in_) && skip(1);
        }
        const auto is_hex = [](char c) { return json_bytes::is_digit(c) || ((c | 0x20) >= 'a' && (c | 0x20) <= 'f'); };
        return end_ - in_ >= 4 && std::all_of(in_, in_ + 4, is_hex) && skip(4);
    }

    /// One ASCII character, or a run of others.
    bool unescaped() noexcept {
        const auto byte = [this] { return static_cast<unsigned char>(*in_); };
        if (byte() < 0x80) {
            return byte() >= ' ' && skip(1);
        }
        while (in_ != end_ && byte() >= 0x80) {
            if (!skip(json_bytes::utf8_sequence(in_, end_))) {
                return false;
            }
        }
        return true;
    }

    bool digits() noexcept { return skip(std::find_if_not(in_, end_, json_bytes::is_digit) - in_); }
    bool word(std::string_view text) noexcept {
        return std::string_view(in_, end_).starts_with(text) && skip(text.size());
    }
    bool character(char expected) noexcept { return in_ != end_ && *in_ == expected && skip(1); }
    bool skip(std::size_t size) noexcept {
        in_ += size;
        return size > 0;
    }

    const char* in_;
    const char* end_;
};

/// The content of a valid JSON value, if that value is a string.
std::optional<std::string> content_of_string(std::string_view value) {
    if (!value.starts_with('"')) {
        return std::nullopt;
    }
    if (!value.contains('\\')) {
        return std::string(value.substr(1, value.size() - 2));
    }
    const auto text = nlohmann::json::parse(value, nullptr, false);  // it refuses half of a surrogate pair
    return text.is_string() ? std::optional(text.get<std::string>()) : std::nullopt;
}

}  // namespace

bool is_json(std::string_view json) {
    JsonScanner scanner(json);
    return scanner.value() && scanner.end();
}

std::optional<std::string_view> member_of(std::string_view json, std::string_view name) {
    JsonScanner scanner(json);
    for (bool has_more = scanner.token('{'); has_more; has_more = scanner.token(',')) {
        const std::optional<std::string_view> label = scanner.value();
        if (!label || !label->starts_with('"') || !scanner.token(':')) {
            break;
        }
        const std::optional<std::string_view> value = scanner.value();
        if (!value || content_of_string(*label) == name) {
            return value;
        }
    }
    return std::nullopt;
}

std::optional<std::string> text_member_of(std::string_view json, std::string_view name) {
    return member_of(json, name).and_then(content_of_string);
}

std::optional<std::string> text_or_integer_member_of(std::string_view json, std::string_view name) {
    const std::optional<std::string_view> value = member_of(json, name);
    if (!value || !(value->starts_with('-') || json_bytes::is_digit(value->front()))) {
        return value.and_then(content_of_string);
    }
    const auto number = nlohmann::json::parse(*value, nullptr, false);
    return number.is_number_integer() ? std::optional(number.dump()) : std::nullopt;
}

}  // namespace idempotency
