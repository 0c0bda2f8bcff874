// Follows the events of nlohmann's parser until it has passed the wanted member.
#include "json_member.hpp"

#include <concepts>
#include <nlohmann/json.hpp>
#include <utility>

namespace idempotency {
namespace {

/// Each event returns whether the parser is to go on.
class MemberFinder final : public nlohmann::json::json_sax_t {
public:
    explicit MemberFinder(std::string_view name) : name_(name) {}

    [[nodiscard]] std::optional<std::string> take_text() { return std::move(text_); }
    [[nodiscard]] std::optional<std::string> take_text_or_digits() {
        return digits_ ? std::move(digits_) : take_text();
    }

    bool key(std::string& name) override {
        is_at_member_ = depth_ == 1 && name == name_;
        return true;
    }

    bool string(std::string& text) override {
        if (is_at_member_) {
            text_ = std::move(text);
        }
        return !is_at_member_;
    }

    bool start_object(std::size_t /*size*/) override {
        ++depth_;
        return !is_at_member_;
    }

    bool end_object() override {
        --depth_;
        return true;
    }

    bool start_array(std::size_t /*size*/) override { return depth_ > 0 && !is_at_member_; }
    bool end_array() override { return true; }
    bool null() override { return !is_at_member_; }
    bool boolean(bool /*value*/) override { return !is_at_member_; }
    bool number_integer(number_integer_t value) override { return integer(value); }
    bool number_unsigned(number_unsigned_t value) override { return integer(value); }
    bool number_float(number_float_t /*value*/, const std::string& /*text*/) override { return !is_at_member_; }
    bool binary(binary_t& /*value*/) override { return false; }

    bool parse_error(std::size_t /*position*/, const std::string& /*token*/,
                     const nlohmann::json::exception& /*error*/) override {
        return false;
    }

private:
    bool integer(std::integral auto value) {
        if (is_at_member_) {
            digits_ = std::to_string(value);
        }
        return !is_at_member_;
    }

    std::string_view name_;
    std::size_t depth_ = 0;      ///< how many objects are open
    bool is_at_member_ = false;  ///< whether the next value is that of the wanted member
    std::optional<std::string> text_;
    std::optional<std::string> digits_;
};

}  // namespace

std::optional<std::string> text_member_of(std::string_view json, std::string_view name) {
    MemberFinder finder(name);
    nlohmann::json::sax_parse(json, &finder);
    return finder.take_text();
}

std::optional<std::string> text_or_integer_member_of(std::string_view json, std::string_view name) {
    MemberFinder finder(name);
    nlohmann::json::sax_parse(json, &finder);
    return finder.take_text_or_digits();
}

}  // namespace idempotency
