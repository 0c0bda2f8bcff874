// Reads JSON Pointers, and finds their fields in canonical JSON and in forms.
#include "core/ignored_fields.hpp"

#include <algorithm>
#include <span>
#include <stdexcept>
#include <utility>

namespace idempotency {
namespace {

constexpr std::string_view any_step = "*";

std::vector<std::string> steps_of_pointer(const std::string& pointer) {
    const auto fault = [&pointer](const char* reason) {
        return std::invalid_argument("the ignored field \"" + pointer + "\" " + reason);
    };
    if (!pointer.starts_with('/')) {
        throw fault("does not begin with a slash. Write a JSON Pointer, such as /card/cipher");
    }
    std::vector<std::string> steps;
    for (std::size_t at = 0; at < pointer.size(); ++at) {
        if (pointer[at] == '/') {
            steps.emplace_back();
        } else if (pointer[at] != '~') {
            steps.back() += pointer[at];
        } else if (pointer.compare(at, 2, "~0") == 0 || pointer.compare(at, 2, "~1") == 0) {
            steps.back() += pointer[++at] == '0' ? '~' : '/';
        } else {
            throw fault("has a wrong escape. Write ~0 for a tilde, and ~1 for a slash in a name");
        }
    }
    if (steps.back() == any_step) {
        throw fault("ends with a star. End it with the name of a member");
    }
    return steps;
}

/// Stops after `limit` steps, because each byte of a name can begin another step.
std::vector<std::string> steps_of_form_field(std::string_view name, std::size_t limit) {
    std::vector<std::string> steps(1);
    for (const char c : name) {
        if (c == '[') {
            if (steps.size() >= limit) {
                break;
            }
            steps.emplace_back();
        } else if (c != ']') {
            steps.back() += c;
        }
    }
    return steps;
}

bool step_matches(std::string_view step, std::string_view name) { return step == any_step || step == name; }

/// A name as canonical JSON has it between the quotes (RFC 8785 section 3.2.2.2).
std::string escaped_for_json(std::string_view name) {
    constexpr std::string_view with_short_escape = "\"\\\b\t\n\f\r";
    constexpr std::string_view short_escapes = "\"\\btnfr";
    std::string text;
    for (const char c : name) {
        if (const std::size_t found = with_short_escape.find(c); found != std::string_view::npos) {
            text.append({'\\', short_escapes[found]});
        } else if (static_cast<unsigned char>(c) < 0x20) {
            text.append("\\u00").append({"01"[c >> 4], "0123456789abcdef"[c & 0x0F]});
        } else {
            text += c;
        }
    }
    return text;
}

/// Copies canonical JSON without the members of one pointer. It relies on the text being valid and without white space.
class MemberRemover {
public:
    using Steps = std::span<const std::string>;

    explicit MemberRemover(std::string_view json) : json_(json) {}

    /// @param steps escaped for JSON, at least one
    std::string without(Steps steps) && {
        copy_value(steps);
        return std::move(output_);
    }

private:
    // NOLINTBEGIN(misc-no-recursion): no deeper than the pointer is long
    void copy_value(Steps steps) {
        if (!steps.empty() && json_[at_] == '{') {
            copy_object(steps);
        } else if (!steps.empty() && json_[at_] == '[') {
            copy_array(steps);
        } else {
            output_ += read_value();
        }
    }

    void copy_object(Steps steps) {
        output_ += json_[at_++];
        std::string_view separator;
        while (has_next_before('}')) {
            const std::string_view quoted_name = read_string();
            ++at_;  // the colon
            const bool matches = step_matches(steps.front(), quoted_name.substr(1, quoted_name.size() - 2));
            if (matches && steps.size() == 1) {
                read_value();
                continue;
            }
            output_.append(std::exchange(separator, ",")).append(quoted_name).append(":");
            copy_value(matches ? steps.subspan(1) : Steps{});
        }
        output_ += json_[at_++];
    }

    void copy_array(Steps steps) {
        output_ += json_[at_++];
        for (std::size_t index = 0; has_next_before(']'); ++index) {
            output_ += index == 0 ? "" : ",";
            copy_value(step_matches(steps.front(), std::to_string(index)) ? steps.subspan(1) : Steps{});
        }
        output_ += json_[at_++];
    }
    // NOLINTEND(misc-no-recursion)

    /// Moves behind a comma.
    bool has_next_before(char closing) {
        at_ += json_[at_] == ',' ? 1 : 0;
        return json_[at_] != closing;
    }

    std::string_view read_string() {
        const std::size_t begin = at_++;
        while (json_[at_] != '"') {
            at_ += json_[at_] == '\\' ? 2 : 1;
        }
        return json_.substr(begin, ++at_ - begin);
    }

    std::string_view read_value() {
        const std::size_t begin = at_;
        std::size_t depth = 0;
        while (at_ < json_.size()) {
            const char c = json_[at_];
            const bool closes = c == '}' || c == ']';
            if (depth == 0 && (closes || c == ',')) {
                break;
            }
            if (c == '"') {
                read_string();
                continue;
            }
            depth += c == '{' || c == '[' ? 1 : 0;
            depth -= closes ? 1 : 0;
            ++at_;
        }
        return json_.substr(begin, at_ - begin);
    }

    std::string_view json_;
    std::size_t at_ = 0;
    std::string output_;
};

}  // namespace

IgnoredFields::IgnoredFields(const std::vector<std::string>& pointers) {
    for (const std::string& pointer : pointers) {
        pointers_.push_back(steps_of_pointer(pointer));
    }
}

bool IgnoredFields::matches_form_field(std::string_view name) const {
    std::size_t longest_pointer = 0;
    for (const std::vector<std::string>& steps : pointers_) {
        longest_pointer = std::max(longest_pointer, steps.size());
    }
    const std::vector<std::string> names = steps_of_form_field(name, longest_pointer);
    return std::ranges::any_of(pointers_, [&names](const std::vector<std::string>& steps) {
        return steps.size() <= names.size() && std::equal(steps.begin(), steps.end(), names.begin(), step_matches);
    });
}

std::string IgnoredFields::remove_from(std::string canonical_json) const {
    for (std::vector<std::string> steps : pointers_) {
        std::ranges::transform(steps, steps.begin(), escaped_for_json);
        canonical_json = MemberRemover(canonical_json).without(steps);
    }
    return canonical_json;
}

}  // namespace idempotency
