// Places the punctuation of a JSON object, and leaves the escapes to nlohmann::json.
#include "json_writer.hpp"

#include <nlohmann/json.hpp>
#include <utility>

#include "core/json_bytes.hpp"

namespace idempotency {
namespace {

/// Enough for the arguments of most requests, so that the text does not have to grow several times.
constexpr std::size_t usual_size = 512;

}  // namespace

void JsonWriter::add_text(std::string_view name, std::string_view text) {
    begin_member(name);
    append_string(text);
}

void JsonWriter::add_texts(std::string_view name, std::span<const std::string> texts) {
    begin_member(name);
    members_ += '[';
    std::string_view separator;
    for (const std::string& text : texts) {
        members_ += std::exchange(separator, ",");
        append_string(text);
    }
    members_ += ']';
}

void JsonWriter::add_number(std::string_view name, std::int64_t number) {
    begin_member(name);
    members_ += std::to_string(number);
}

void JsonWriter::add_bool(std::string_view name, bool truth) {
    begin_member(name);
    members_ += truth ? "true" : "false";
}

void JsonWriter::add_object(std::string_view name, const JsonWriter& object) {
    begin_member(name);
    members_ += object.text();
}

void JsonWriter::begin_member(std::string_view name) {
    if (members_.empty()) {
        members_.reserve(usual_size);
    } else {
        members_ += ',';
    }
    append_string(name);
    members_ += ':';
}

void JsonWriter::append_string(std::string_view text) {
    if (json_bytes::is_plain(text)) {
        members_ += '"';
        members_ += text;
        members_ += '"';
    } else {
        members_ += nlohmann::json(text).dump(-1, ' ', false, nlohmann::json::error_handler_t::replace);
    }
}

}  // namespace idempotency
