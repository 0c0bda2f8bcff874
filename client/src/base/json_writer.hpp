// Writes a JSON object member by member. Each keyed request writes two of them, and building those as nlohmann::json
// would add almost half to the instructions of an exchange.
#pragma once

#include <span>
#include <cstdint>
#include <string>
#include <string_view>

namespace idempotency {

/// The caller adds each name only once. In names and texts, bytes that are not UTF-8 become U+FFFD.
class JsonWriter {
public:
    void add_text(std::string_view name, std::string_view text);
    void add_texts(std::string_view name, std::span<const std::string> texts);
    void add_number(std::string_view name, std::int64_t number);
    void add_bool(std::string_view name, bool truth);
    void add_object(std::string_view name, const JsonWriter& object);

    [[nodiscard]] std::string text() const { return '{' + members_ + '}'; }

private:
    void begin_member(std::string_view name);
    void append_string(std::string_view text);

    std::string members_;
};

}  // namespace idempotency
