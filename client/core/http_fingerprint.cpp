// Chooses the covered body of a request, writes the lines of a form, and hashes them with the method and the target.
#include "core/http_fingerprint.hpp"

#include <algorithm>
#include <initializer_list>
#include <map>
#include <optional>
#include <vector>

#include "core/hex.hpp"
#include "core/long_numbers.hpp"
#include "core/sha256.hpp"
#include "core/text.hpp"

namespace idempotency {
namespace {

/// Browsers escape three characters in the names of an upload, and only some parsers undo that.
std::string without_browser_escapes(std::string_view name) {
    return with_each_replaced(with_each_replaced(with_each_replaced(name, "%22", "\""), "%0D", "\r"), "%0A", "\n");
}

bool ends_with_index(std::string_view name) {
    if (!name.ends_with(']')) {
        return false;
    }
    name.remove_suffix(1);
    const std::size_t before_digits = name.find_last_not_of("0123456789");
    return before_digits != std::string_view::npos && before_digits + 1 < name.size() && name[before_digits] == '[';
}

/// The lines of the fields of a form, or those of its files. A field can be as short as two bytes, so the lines share
/// one buffer.
class FormLines {
public:
    FormLines(std::string_view kind, const IgnoredFields& ignored) : kind_(kind), ignored_(ignored) {}

    void add(std::string_view sent_name, std::initializer_list<std::string_view> items) {
        // NOLINTNEXTLINE(cppcoreguidelines-owning-memory): never destroyed, since requests can run during exit()
        static const auto& key_and_csrf_tokens = *new IgnoredFields(
            {"/idempotency_key", "/_csrf", "/authenticity_token", "/csrf_token", "/csrfmiddlewaretoken"});
        const std::string name = numbered(without_browser_escapes(sent_name));
        if (key_and_csrf_tokens.matches_form_field(name) || ignored_.matches_form_field(name)) {
            return;
        }
        const std::size_t begin = buffer_.size();
        buffer_ += name;
        for (const std::string_view item : items) {
            buffer_ += with_size(item);
        }
        buffer_ += '\n';
        lines_.push_back({.begin = begin, .end_of_name = begin + name.size(), .end = buffer_.size()});
        text_size_ += kind_.size() + with_size(name).size() + rest_of(lines_.back()).size();
    }

    /// Lines with the same name keep their order.
    [[nodiscard]] std::string sorted() {
        std::ranges::stable_sort(lines_, [this](const Line& a, const Line& b) { return name_of(a) < name_of(b); });
        std::string text;
        text.reserve(text_size_);
        for (const Line& line : lines_) {
            text.append(kind_).append(with_size(name_of(line))).append(rest_of(line));
        }
        return text;
    }

private:
    /// Where buffer_ has the name of a line, and the text that follows the name.
    struct Line {
        std::size_t begin;
        std::size_t end_of_name;
        std::size_t end;
    };

    [[nodiscard]] std::string_view name_of(const Line& line) const {
        return {buffer_.data() + line.begin, line.end_of_name - line.begin};
    }

    [[nodiscard]] std::string_view rest_of(const Line& line) const {
        return {buffer_.data() + line.end_of_name, line.end - line.end_of_name};
    }

    static std::string with_size(std::string_view item) {
        return std::string(" ").append(std::to_string(item.size())).append(":").append(item);
    }

    /// The number keeps the order that has a meaning, so the lines can be sorted.
    std::string numbered(std::string name) {
        if (!name.contains("[]")) {
            if (ends_with_index(name)) {
                return name;
            }
            name += "[]";
        }
        const std::size_t brackets = name.find("[]");
        const std::size_t earlier = counts_[name.substr(0, brackets)]++;
        return name.insert(brackets + 1, std::to_string(earlier));
    }

    std::string_view kind_;
    const IgnoredFields& ignored_;
    std::map<std::string, std::size_t> counts_;
    std::string buffer_;
    std::vector<Line> lines_;
    std::size_t text_size_ = 0;  ///< of the result of sorted()
};

std::optional<std::string> covered_json(std::string_view body, const IgnoredFields& ignored) {
    thread_local CanonicalJson canonical_json;
    std::string json;
    if (canonical_json.write(body, json) != CanonicalJsonError::none) {
        return std::nullopt;
    }
    return ignored.remove_from(std::move(json));
}

CoveredBody cover_urlencoded(std::string_view body, const IgnoredFields& ignored) {
    FormLines fields("field", ignored);
    while (const std::optional<FormPart> field = take_urlencoded_field(body)) {
        fields.add(field->name, {field->content});
    }
    return {CoveredBody::Kind::form, fields.sorted()};
}

}  // namespace

CoveredBody cover_form(std::span<const FormPart> parts, const IgnoredFields& ignored) {
    FormLines fields("field", ignored);
    FormLines files("file", ignored);
    for (const FormPart& part : parts) {
        const bool is_empty_file_input = part.file_name == "" && part.content.empty();
        if (part.file_name && !part.file_name->empty()) {
            const std::string path = without_browser_escapes(*part.file_name);
            files.add(part.name, {path.substr(path.find_last_of("/\\") + 1), sha256_in_hex(part.content)});
        } else if (!is_empty_file_input) {
            fields.add(part.name, {part.content});
        }
    }
    return {CoveredBody::Kind::form, fields.sorted() + files.sorted()};
}

CoveredBody cover_body(std::string_view content_type, std::string_view body, const IgnoredFields& ignored) {
    if (body.empty()) {
        return {};
    }
    // JSON comes first, because curl -d calls it a URL-encoded form.
    if (std::optional<std::string> json = covered_json(body, ignored)) {
        const std::optional<std::string> quoted = long_numbers::quote(body);
        std::optional<std::string> exact = quoted ? covered_json(*quoted, ignored) : std::nullopt;
        if (exact == json) {
            exact.reset();  // only ignored fields have long numbers
        }
        return {CoveredBody::Kind::json, *std::move(json), std::move(exact)};
    }
    const std::string type = media_type_of(content_type);
    if (type == "application/x-www-form-urlencoded") {
        return cover_urlencoded(body, ignored);
    }
    const std::string boundary = header_parameter(content_type, "boundary").value_or("");
    if (!type.starts_with("multipart/") || boundary.empty()) {
        return {CoveredBody::Kind::bytes, std::string(body)};
    }
    if (const auto parts = type == "multipart/form-data" ? parse_multipart(body, boundary) : std::nullopt) {
        return cover_form(*parts, ignored);
    }
    return {CoveredBody::Kind::without_boundary, with_each_replaced(body, "--" + boundary, "--")};
}

Fingerprint http_fingerprint(std::string_view method, std::string_view target, const CoveredBody& body) {
    std::string upper_method(method);
    for (char& c : upper_method) {
        c = c >= 'a' && c <= 'z' ? static_cast<char>(c - 'a' + 'A') : c;
    }
    const std::string_view path = target.substr(0, target.find('?'));
    const std::string_view query = target.substr(std::min(path.size() + 1, target.size()));
    const auto hash_of = [&](std::string_view covered) {
        const Fingerprint hash = sha256_of({upper_method, "\n", path, "\n", covered});
        return query.empty() ? hash : sha256_of({{reinterpret_cast<const char*>(hash.data()), hash.size()}, query});
    };
    return body.exact ? long_numbers::join(hash_of(body.text), hash_of(*body.exact)) : hash_of(body.text);
}

Fingerprint marked_if_wide(const Fingerprint& fingerprint, const CoveredBody& body) noexcept {
    const bool is_wide = body.kind == CoveredBody::Kind::json && long_numbers::has_wide(body.text);
    return is_wide ? long_numbers::join(fingerprint, fingerprint) : fingerprint;
}

}  // namespace idempotency
