// A fast JSON parser that builds a tree of JsonbValue, and in the same pass prints the text that jsonb_out would print.
// The strings of the tree point into a copy of the input. JsonbValueToJsonb() then encodes the tree, so this file does
// not depend on the binary format of jsonb. We cannot use the fingerprint's parser here, because that parser rounds
// numbers and sorts members in another order.
//
// Any allocation here can raise a PostgreSQL error, which is a longjmp, so no object in this file has a destructor.
#include "json/json_reader.hpp"

#include <algorithm>
#include <charconv>
#include <cstring>
#include <functional>
#include <span>
#include <utility>

#include "core/json_bytes.hpp"

namespace idempotency {
namespace {

// Longer input is left to jsonb_in, because this parser never checks whether the query was cancelled.
constexpr std::size_t size_max = 1 << 20;
constexpr int depth_max = 64;
constexpr std::ptrdiff_t number_size_max = 40;

template <typename T>
T* allocate(std::size_t count) {
    return static_cast<T*>(palloc(count * sizeof(T)));
}

/// Collects the items of the arrays or objects that are not closed yet. The items of the innermost one come last.
template <typename T>
class Stack {
public:
    [[nodiscard]] std::size_t size() const noexcept { return size_; }

    void push(const T& item) {
        if (size_ == capacity_) {
            capacity_ *= 2;
            items_ = static_cast<T*>(repalloc(items_, capacity_ * sizeof(T)));
        }
        items_[size_++] = item;
    }

    /// @return the removed items, which are valid until the next push
    std::span<T> pop_from(std::size_t first) noexcept { return {items_ + first, std::exchange(size_, first) - first}; }

private:
    std::size_t size_ = 0;
    std::size_t capacity_ = 16;
    T* items_ = allocate<T>(capacity_);
};

/// Reads tokens, and prints each one as jsonb_out does. A function that reads a token returns false if the input has
/// something else there, or something that we leave to jsonb_in.
class Scanner {
public:
    /// Copies the input and pads the copy with NULs, at which every loop stops. Twice the input's size is enough for
    /// the output, because printing adds at most one space for each byte, and never makes an escape longer.
    explicit Scanner(std::string_view json)
        : in_(allocate<char>(json.size() + json_bytes::slack)),
          end_(in_ + json.size()),
          text_(allocate<char>(VARHDRSZ + 2 * json.size() + json_bytes::slack)),
          out_(text_ + VARHDRSZ) {
        std::memcpy(in_, json.data(), json.size());
        std::memset(end_, 0, json_bytes::slack);
    }

    /// Skips white space, and returns the first byte of the next token.
    char peek() noexcept {
        in_ += json_bytes::skip_white_space(in_, end_) - in_;
        return *in_;
    }
    [[nodiscard]] bool is_at_end() noexcept { return peek() == '\0' && in_ == end_; }

    bool bracket(char expected) noexcept {
        if (peek() != expected) {
            return false;
        }
        *out_++ = *in_++;
        return true;
    }

    /// Reads the expected comma or colon, and prints it with a space after it.
    bool separator(char expected) noexcept {
        if (!bracket(expected)) {
            return false;
        }
        *out_++ = ' ';
        return true;
    }

    bool word(std::string_view expected) noexcept {
        if (std::memcmp(in_, expected.data(), expected.size()) != 0) {
            return false;
        }
        print(expected);
        in_ += expected.size();
        return true;
    }

    /// Reads a number without an exponent. An exponent stays unread, so the next token fails and the input is left to
    /// jsonb_in, as intended.
    bool number(JsonbValue& result) {
        char* const begin = in_;
        const bool is_negative = *in_ == '-';
        in_ += is_negative ? 1 : 0;
        const std::string_view integer = digits();
        if (integer.empty() || (integer.size() > 1 && integer.front() == '0')) {
            return false;
        }
        std::string_view fraction;
        if (*in_ == '.') {
            ++in_;
            fraction = digits();
            if (fraction.empty()) {
                return false;
            }
        }
        const bool is_zero = integer == "0" && fraction.find_first_not_of('0') == std::string_view::npos;
        if (in_ - begin > number_size_max || (is_negative && is_zero)) {
            return false;  // PostgreSQL prints -0 without its sign
        }
        print({begin, in_});
        result.type = jbvNumeric;
        result.val.numeric = numeric_of(begin, fraction.empty());
        return true;
    }

    bool string(JsonbValue& result) noexcept {
        if (!bracket('"')) {
            return false;
        }
        char* const begin = in_;
        for (std::size_t plain = json_bytes::block_size; plain == json_bytes::block_size;) {
            plain = json_bytes::copy_plain(in_, out_);
            in_ += plain;
            out_ += plain;
        }
        char* decoded = in_;  // decode in place, since a decoded string is never longer than its input
        while (*in_ != '"') {
            if (static_cast<unsigned char>(*in_) < ' ') {
                return false;
            }
            if (*in_ != '\\') {
                *out_++ = *decoded++ = *in_++;
            } else if (!escape(decoded)) {
                return false;
            }
        }
        *out_++ = *in_++;
        result.type = jbvString;
        result.val.string = {static_cast<int>(decoded - begin), begin};
        return true;
    }

    /// The end of the output that has been printed so far.
    [[nodiscard]] char* position() const noexcept { return out_; }

    [[nodiscard]] Datum text() const noexcept {
        SET_VARSIZE(text_, out_ - text_);
        return PointerGetDatum(text_);
    }

private:
    void print(std::string_view bytes) noexcept { out_ = std::ranges::copy(bytes, out_).out; }

    std::string_view digits() noexcept {
        const char* const begin = in_;
        while (json_bytes::is_digit(*in_)) {
            ++in_;
        }
        return {begin, in_};
    }

    /// Converts the number that was just read, from `begin` to the current position, to a Numeric.
    Numeric numeric_of(char* begin, bool is_integer) {
        if (std::int64_t integer = 0; is_integer && std::from_chars(begin, in_, integer).ec == std::errc()) {
            return int64_to_numeric(integer);
        }
        const char following = std::exchange(*in_, '\0');
        const Datum number =
            DirectFunctionCall3(numeric_in, CStringGetDatum(begin), ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1));
        *in_ = following;
        return DatumGetNumeric(number);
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
    char* end_;
    char* text_;
    char* out_;
};

struct Member {
    JsonbPair pair;
    std::span<char> printed;
};

/// The order of the members in jsonb.
bool is_before(const Member& one, const Member& other) noexcept {
    const auto& a = one.pair.key.val.string;
    const auto& b = other.pair.key.val.string;
    return a.len != b.len ? a.len < b.len : std::memcmp(a.val, b.val, a.len) < 0;
}

bool is_strictly_ordered(std::span<const Member> members) noexcept {
    return std::ranges::adjacent_find(members, std::not_fn(is_before)) == members.end();
}

/// Sorts the members of one object into the order of jsonb, and rearranges their printed text to match.
void sort(std::span<Member> members) {
    char* const text = members.front().printed.data();
    const std::size_t size = std::to_address(members.back().printed.end()) - text;
    char* const before = allocate<char>(size);
    std::memcpy(before, text, size);
    std::ranges::sort(members, is_before);
    char* out = text;
    for (const Member& member : members) {
        if (out != text) {
            *out++ = ',';
            *out++ = ' ';
        }
        out = std::copy_n(before + (member.printed.data() - text), member.printed.size(), out);
    }
    pfree(before);
}

/// A recursive descent parser on top of Scanner. Its private functions return false if the input is invalid or unusual,
/// and document() then returns nothing, so that the caller falls back to jsonb_in.
class Reader {
public:
    explicit Reader(std::string_view json) : scanner_(json) {}

    std::optional<ReadJson> document() {
        const bool is_container = scanner_.peek() == '{' || scanner_.peek() == '[';
        JsonbValue root;
        if (!is_container || !value(root, 0) || !scanner_.is_at_end()) {
            return std::nullopt;
        }
        return ReadJson{JsonbPGetDatum(JsonbValueToJsonb(&root)), scanner_.text()};
    }

private:
    // NOLINTBEGIN(misc-no-recursion): at most depth_max levels
    bool value(JsonbValue& result, int depth) {
        switch (const char first = scanner_.peek()) {
            case '{':
                return depth < depth_max && object(result, depth + 1);
            case '[':
                return depth < depth_max && array(result, depth + 1);
            case '"':
                return scanner_.string(result);
            case 't':
            case 'f':
                result.type = jbvBool;
                result.val.boolean = first == 't';
                return scanner_.word(result.val.boolean ? "true" : "false");
            case 'n':
                result.type = jbvNull;
                return scanner_.word("null");
            default:
                return scanner_.number(result);
        }
    }

    bool array(JsonbValue& result, int depth) {
        const std::size_t first = elements_.size();
        scanner_.bracket('[');
        for (bool has_more = scanner_.peek() != ']'; has_more; has_more = scanner_.separator(',')) {
            JsonbValue element;
            if (!value(element, depth)) {
                return false;
            }
            elements_.push(element);
        }
        const std::span<JsonbValue> elements = elements_.pop_from(first);
        result.type = jbvArray;
        result.val.array = {static_cast<int>(elements.size()), allocate<JsonbValue>(elements.size()), false};
        std::ranges::copy(elements, result.val.array.elems);
        return scanner_.bracket(']');
    }

    bool object(JsonbValue& result, int depth) {
        const std::size_t first = members_.size();
        scanner_.bracket('{');
        for (bool has_more = scanner_.peek() != '}'; has_more; has_more = scanner_.separator(',')) {
            char* const begin = scanner_.position();
            JsonbPair pair;
            if (!scanner_.string(pair.key) || !scanner_.separator(':') || !value(pair.value, depth)) {
                return false;
            }
            members_.push({pair, {begin, scanner_.position()}});
        }
        const std::span<Member> members = members_.pop_from(first);
        if (!is_strictly_ordered(members)) {
            sort(members);
            if (!is_strictly_ordered(members)) {
                return false;  // the object has a duplicate name
            }
        }
        result.type = jbvObject;
        result.val.object = {static_cast<int>(members.size()), allocate<JsonbPair>(members.size())};
        std::ranges::transform(members, result.val.object.pairs, &Member::pair);
        return scanner_.bracket('}');
    }
    // NOLINTEND(misc-no-recursion)

    Scanner scanner_;
    Stack<JsonbValue> elements_;
    Stack<Member> members_;
};

}  // namespace

std::optional<ReadJson> read_usual_json(std::string_view json) {
    if (json.empty() || json.size() > size_max) {
        return std::nullopt;
    }
    return pg::make([&] { return Reader(json).document(); });
}

}  // namespace idempotency

PG_ENTRY(idempotency_jsonb, JSONBOID, TEXTOID) {
    const std::string_view json = pg::Arguments(fcinfo).bytes(0, "document");
    if (const std::optional<idempotency::ReadJson> usual = idempotency::read_usual_json(json)) {
        return usual->value;
    }
    const std::string terminated(json);
    return pg::make([&] { return DirectFunctionCall1(jsonb_in, CStringGetDatum(terminated.c_str())); });
}
