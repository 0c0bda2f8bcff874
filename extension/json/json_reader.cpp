// A JSON parser that writes jsonb, and in the same pass prints the text that jsonb_out would print. We cannot use the
// fingerprint's parser here, because that parser rounds numbers and sorts members in another order.
// tests/regress/random_json.py compares the bytes with those of PostgreSQL.
//
// Any allocation here can raise a PostgreSQL error, which is a longjmp, so no object in this file has a destructor.
#include "json/json_reader.hpp"

#include <algorithm>
#include <array>
#include <cstring>
#include <functional>
#include <span>
#include <utility>

#include "core/json_bytes.hpp"
#include "json/json_scanner.hpp"
#include "json/jsonb_format.hpp"
#include "json/numeric_format.hpp"

namespace idempotency {
namespace {

// Longer or deeper input is left to jsonb_in, because this parser never checks whether the query was cancelled, and
// because it copies a value once for each container around it.
constexpr std::size_t size_max = 1 << 20;
constexpr std::size_t depth_max = 64;

/// The room for the encoded values of a text, and for the block that we write beyond them.
///
/// A value takes at most 6 bytes for each byte of its text and of the comma, colon or bracket before it. [1,1,1] is the
/// worst case: a digit and its comma become an entry of 4 bytes and a numeric of 8. A container's header fits into the
/// share of its closing bracket, and every other value leaves room for the padding after it.
constexpr std::size_t encoded_size_max(std::size_t json_size) { return 6 * json_size + json_bytes::slack; }

static_assert(encoded_size_max(size_max) <= JENTRY_OFFLENMASK, "each size, offset and count must fit into an entry");
static_assert(size_max <= jsonb_format::Name::size_max);

template <typename T>
T* allocate(std::size_t count) {
    return static_cast<T*>(palloc(count * sizeof(T)));
}

/// An element of an array, or a member of an object.
struct Item {
    jsonb_format::Name name;
    jsonb_format::Value value;
    std::span<char> printed;  ///< with the name
};

/// The items of the containers that are not closed yet. Those of the innermost container come last.
///
/// An item needs 56 bytes here, and with its comma at least 2 bytes of text. So 1 MB of text can fill 28 MB, and the
/// whole reader then needs about as much memory as jsonb_in.
class ItemStack {
public:
    [[nodiscard]] std::size_t size() const noexcept { return size_; }
    [[nodiscard]] Item& top() const noexcept { return items_[size_ - 1]; }

    Item& push() {
        if (size_ == capacity_) [[unlikely]] {
            capacity_ *= 2;
            items_ = static_cast<Item*>(repalloc(items_, capacity_ * sizeof(Item)));
            order_ = static_cast<const Item**>(repalloc(static_cast<void*>(order_), capacity_ * sizeof(Item*)));
        }
        return items_[size_++];
    }

    /// @return the removed items, which are valid until the next push
    std::span<const Item> pop_from(std::size_t first) noexcept {
        return {items_ + first, std::exchange(size_, first) - first};
    }

    /// @return a pointer to each of the removed items, because pointers are quicker to sort
    [[nodiscard]] std::span<const Item*> pointers_to(std::span<const Item> removed) const noexcept {
        std::ranges::transform(removed, order_, [](const Item& item) { return &item; });
        return {order_, removed.size()};
    }

    void release() const {
        pfree(items_);
        pfree(static_cast<void*>(order_));
    }

private:
    std::size_t size_ = 0;
    std::size_t capacity_ = 32;
    Item* items_ = allocate<Item>(capacity_);
    const Item** order_ = allocate<const Item*>(capacity_);
};

constexpr auto by_name = [](const Item* one, const Item* other) noexcept { return one->name.is_before(other->name); };

bool is_strictly_ordered(std::span<const Item*> members) noexcept {
    return std::ranges::adjacent_find(members, std::not_fn(by_name)) == members.end();
}

/// Rearranges the printed members of an object, of which there are at least two.
/// @param text where the first of them was printed
/// @param scratch room for their text, and for one block more
void print_in_order(std::span<const Item*> members, char* text, char* scratch) noexcept {
    constexpr std::string_view separator = ", ";
    char* end = scratch;
    for (const Item* member : members) {
        end = json_bytes::copy_blocks(member->printed.data(), member->printed.size(), end);
        end = std::ranges::copy(separator, end).out;
    }
    std::memcpy(text, scratch, end - scratch - separator.size());
}

/// An array or an object that is not closed yet.
struct OpenContainer {
    char closing_bracket;
    std::size_t first_item;  ///< in the ItemStack, where the container's own item lies just below
    char* first_value;       ///< where the encoded values of its items begin
};

enum class Wanted : std::uint8_t { value, value_and_text };

/// A parser on top of JsonScanner. Its private functions return false if the input is invalid or unusual.
///
/// The entries of a container come before its values, and the members of an object are sorted, so we can write a
/// container only when it closes. Until then its strings wait in the scanner's input, and its other values on a stack.
/// There are two such stacks, and the levels of nesting use them in turn. So a container is written from one stack
/// straight onto the other one, and the outermost container ends up at the bottom of the stack that we return.
class Reader {
public:
    Reader(std::string_view json, Wanted wanted, std::span<OpenContainer, depth_max> containers)
        : input_(allocate<char>(JsonScanner::input_size(json.size()))),
          text_(allocate<char>(VARHDRSZ + JsonScanner::output_size(json.size()))),
          jsonb_(allocate<char>(VARHDRSZ + encoded_size_max(json.size()))),
          second_stack_(allocate<char>(encoded_size_max(json.size()))),
          top_(jsonb_ + VARHDRSZ),
          other_top_(second_stack_),
          scanner_(json, input_, text_ + VARHDRSZ),
          containers_(containers),
          wanted_(wanted) {}

    /// Frees all memory that is not part of the result, so it can be called only once.
    std::optional<ReadJson> read() {
        std::optional<ReadJson> result;
        if (document()) {
            const std::size_t size = VARHDRSZ + items_.top().value.size();
            SET_VARSIZE(jsonb_, size);
            SET_VARSIZE(text_, scanner_.printed_end() - text_);
            result = {PointerGetDatum(repalloc(jsonb_, size)), PointerGetDatum(text_)};
        } else {
            pfree(jsonb_);
            pfree(text_);
        }
        pfree(input_);
        pfree(second_stack_);
        items_.release();
        return result;
    }

private:
    /// Each round reads one item, and closes the containers that end after it.
    bool document() {
        if (!is_opening_bracket(scanner_.peek())) {
            return false;
        }
        for (bool has_name = false;; has_name = innermost().closing_bracket == '}') {
            Item& item = items_.push();
            item.printed = {scanner_.printed_end(), 0};
            if (has_name && !name(item)) {
                return false;
            }
            if (const char first = scanner_.peek(); is_opening_bracket(first)) {
                if (!open(first)) {
                    return false;
                }
                if (scanner_.peek() != innermost().closing_bracket) {
                    continue;
                }
            } else if (!scalar(first, item)) {
                return false;
            }
            while (!scanner_.separator(',')) {
                if (!close()) {
                    return false;
                }
                if (depth_ == 0) {
                    return scanner_.is_at_end();
                }
            }
        }
    }

    static bool is_opening_bracket(char c) noexcept { return c == '{' || c == '['; }

    [[nodiscard]] const OpenContainer& innermost() const noexcept { return containers_[depth_ - 1]; }

    bool name(Item& item) noexcept {
        const std::optional<std::string_view> text = scanner_.string();
        if (!text) {
            return false;
        }
        item.name = jsonb_format::Name(*text);
        return scanner_.separator(':');
    }

    bool scalar(char first, Item& item) noexcept {
        switch (first) {
            case '"':
                return string(item);
            case 't':
                return word("true", JENTRY_ISBOOL_TRUE, item);
            case 'f':
                return word("false", JENTRY_ISBOOL_FALSE, item);
            case 'n':
                return word("null", JENTRY_ISNULL, item);
            default:
                return number(item);
        }
    }

    bool string(Item& item) noexcept {
        const std::optional<std::string_view> text = scanner_.string();
        if (text) {
            finish(item, jsonb_format::string_value(*text));
        }
        return text.has_value();
    }

    bool word(std::string_view expected, JEntry type, Item& item) noexcept {
        const bool is_found = scanner_.word(expected);
        if (is_found) {
            finish(item, keep(type, 0));
        }
        return is_found;
    }

    bool number(Item& item) noexcept {
        const std::optional<numeric_format::Decimal> decimal = scanner_.number();
        if (decimal) {
            finish(item, keep(JENTRY_ISNUMERIC, numeric_format::write(*decimal, top_)));
        }
        return decimal.has_value();
    }

    bool open(char bracket) noexcept {
        if (depth_ == depth_max) {
            return false;
        }
        std::swap(top_, other_top_);
        containers_[depth_++] = {bracket == '{' ? '}' : ']', items_.size(), top_};
        return scanner_.delimiter(bracket);
    }

    bool close() noexcept {
        const OpenContainer& container = containers_[--depth_];
        if (!scanner_.delimiter(container.closing_bracket)) {
            return false;
        }
        // Back to the parent's stack. The values that we pop from the other one stay intact while we copy them.
        top_ = other_top_;
        other_top_ = container.first_value;
        const std::span<const Item> items = items_.pop_from(container.first_item);
        const std::optional<std::uint32_t> size =
            container.closing_bracket == '}' ? write_object(items) : write_array(items);
        if (size) {
            finish(items_.top(), keep(JENTRY_ISCONTAINER, *size));
        }
        return size.has_value();
    }

    /// @return the size of the array, which it has written at top_
    [[nodiscard]] std::uint32_t write_array(std::span<const Item> elements) const noexcept {
        auto writer = jsonb_format::ContainerWriter::for_array(top_, elements.size());
        for (const Item& element : elements) {
            writer.add(element.value);
        }
        return writer.size();
    }

    /// @return the size of the object, which it has written at top_, or nothing if the object has a duplicate name
    [[nodiscard]] std::optional<std::uint32_t> write_object(std::span<const Item> as_read) const noexcept {
        const std::span<const Item*> members = items_.pointers_to(as_read);
        if (!is_strictly_ordered(members)) {
            std::ranges::sort(members, by_name);
            if (!is_strictly_ordered(members)) {
                return std::nullopt;
            }
            if (wanted_ == Wanted::value_and_text) {
                // The stack has 6 bytes left for each byte of the object's text, and the printed form needs only 2.
                print_in_order(members, as_read.front().printed.data(), top_);
            }
        }
        auto writer = jsonb_format::ContainerWriter::for_object(top_, members.size());
        for (const Item* member : members) {
            writer.add(member->name.value());
        }
        for (const Item* member : members) {
            writer.add(member->value);
        }
        return writer.size();
    }

    /// Pushes the value that was just written at top_.
    jsonb_format::Value keep(JEntry type, std::uint32_t size) noexcept {
        return {std::exchange(top_, top_ + INTALIGN(size)), type | size};
    }

    /// Completes an item whose last token was just read.
    void finish(Item& item, jsonb_format::Value value) const noexcept {
        item.value = value;
        item.printed = {item.printed.data(), scanner_.printed_end()};
    }

    char* input_;
    char* text_;
    char* jsonb_;  ///< a varlena header, and then the first stack
    char* second_stack_;
    char* top_;        ///< of the innermost container's stack, aligned to 4 bytes
    char* other_top_;  ///< of its parent's stack
    JsonScanner scanner_;
    ItemStack items_;
    std::span<OpenContainer, depth_max> containers_;
    std::size_t depth_ = 0;
    Wanted wanted_;
};

/// A write through a char pointer could change any object in memory, so the compiler would load the reader's state anew
/// after each one. That state can stay in registers only if all calls are inlined, and the reader contains no array.
[[gnu::flatten]] std::optional<ReadJson> run_reader(std::string_view json, Wanted wanted) {
    std::array<OpenContainer, depth_max> containers;  // NOLINT(*-member-init): each is set when it opens
    return Reader(json, wanted, containers).read();
}

std::optional<ReadJson> read_if_usual(std::string_view json, Wanted wanted) {
    if (json.empty() || json.size() > size_max) {
        return std::nullopt;
    }
    return pg::make([&] { return run_reader(json, wanted); });
}

}  // namespace

std::optional<ReadJson> read_usual_json(std::string_view json) { return read_if_usual(json, Wanted::value_and_text); }

std::optional<Datum> jsonb_of_usual_json(std::string_view json) {
    return read_if_usual(json, Wanted::value).transform([](const ReadJson& read) { return read.value; });
}

}  // namespace idempotency
