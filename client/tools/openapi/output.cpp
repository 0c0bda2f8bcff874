// The output formats of idempotency-openapi.
#include "output.hpp"

#include <algorithm>
#include <format>
#include <map>
#include <nlohmann/json.hpp>
#include <ostream>

namespace openapi {
namespace {

using nlohmann::ordered_json;

const char* name_of(Severity severity) { return severity == Severity::error ? "error" : "warning"; }

std::string line_of(const Finding& finding) {
    return "operation " + finding.method + " " + finding.path + ": " + std::string(finding.rule) + ": " +
           finding.message;
}

/// listOrders to list_orders; what no C++ name may hold becomes an underscore.
std::string snake_case(const std::string& name) {
    std::string result;
    for (const char c : name) {
        const auto letter = static_cast<unsigned char>(c);
        if (std::isupper(letter) != 0 && !result.empty() && result.back() != '_') {
            result += '_';
        }
        result += std::isalnum(letter) != 0 ? static_cast<char>(std::tolower(letter)) : '_';
    }
    return result.empty() || std::isdigit(static_cast<unsigned char>(result.front())) != 0 ? "operation_" + result
                                                                                           : result;
}

/// Whether no constant can have this name: it is a keyword of C++20, or the macro errno.
bool is_reserved(const std::string& name) {
    constexpr std::string_view words =
        " alignas alignof and and_eq asm auto bitand bitor bool break case catch char char8_t char16_t char32_t"
        " class co_await co_return co_yield compl concept const const_cast consteval constexpr constinit continue"
        " decltype default delete do double dynamic_cast else enum errno explicit export extern false float for"
        " friend goto if inline int long mutable namespace new noexcept not not_eq nullptr operator or or_eq private"
        " protected public register reinterpret_cast requires return short signed sizeof static static_assert"
        " static_cast struct switch template this thread_local throw true try typedef typeid typename union unsigned"
        " using virtual void volatile wchar_t while xor xor_eq ";
    return words.find(' ' + name + ' ') != std::string_view::npos;
}

/// The name of an operation's constant: list_orders for listOrders, and delete_ for delete.
std::string cpp_name_of(const ApiOperation& operation) {
    const std::string name = snake_case(operation.id.empty() ? operation.method + operation.path : operation.id);
    return is_reserved(name) ? name + '_' : name;
}

/// C++ reads the escapes of JSON, but compilers warn of trigraphs, which begin with two question marks.
std::string cpp_literal(const ordered_json& scalar) {
    std::string literal;
    for (const char c : scalar.dump()) {
        literal += c == '?' && literal.ends_with('?') ? "\\?" : std::string(1, c);
    }
    return literal;
}

std::string cpp_initializer(const std::string& member, const ordered_json& value) {
    if (member == "ttl") {
        return std::format("std::chrono::seconds{{{}}}", value.dump());
    }
    if (!value.is_array()) {
        return cpp_literal(value);
    }
    std::string elements;
    for (const ordered_json& element : value) {
        elements += (elements.empty() ? "" : ", ") + cpp_literal(element);
    }
    return std::format("{{{}}}", elements);
}

/// Whether the stage has to accept a query together with a key, which it refuses by default.
bool needs_query(const ApiOperation& operation) {
    const auto is_in_query = [](const Parameter& parameter) { return parameter.in == "query"; };
    return operation.keyed && (!operation.query_keys.empty() || std::ranges::any_of(operation.parameters, is_in_query));
}

/// The members of an Operation that follow key_required.
Options further_members(const ApiOperation& operation) {
    Options options = operation.options;
    if (needs_query(operation)) {
        options.emplace("allows_query", true);
    }
    return members_of_operation(options);
}

/// Whether x-idempotency names the header with the key, which is then the same for all operations.
bool names_header(const std::vector<ApiOperation>& operations) {
    return !operations.empty() && operations.front().options.contains("header");
}

}  // namespace

void write_text(std::ostream& out, const std::vector<Finding>& findings) {
    for (const Finding& finding : findings) {
        out << finding.place.to_string() << ": " << line_of(finding) << '\n';
    }
}

void write_json(std::ostream& out, const std::vector<Finding>& findings) {
    ordered_json list = ordered_json::array();
    for (const Finding& finding : findings) {
        list.push_back({{"file", finding.place.file},
                        {"line", finding.place.line},
                        {"method", finding.method},
                        {"path", finding.path},
                        {"rule", finding.rule},
                        {"severity", name_of(finding.severity)},
                        {"message", finding.message}});
    }
    out << list.dump(2) << '\n';
}

void write_sarif(std::ostream& out, const std::vector<Finding>& findings) {
    ordered_json descriptors = ordered_json::array();
    for (const Rule& rule : rules()) {
        descriptors.push_back({{"id", rule.name}, {"shortDescription", {{"text", rule.summary}}}});
    }
    ordered_json results = ordered_json::array();
    for (const Finding& finding : findings) {
        const ordered_json region{{"startLine", std::max(finding.place.line, 1)}};
        const ordered_json location{{"artifactLocation", {{"uri", finding.place.file}}}, {"region", region}};
        results.push_back({{"ruleId", finding.rule},
                           {"level", name_of(finding.severity)},
                           {"message", {{"text", line_of(finding)}}},
                           {"locations", ordered_json::array({{{"physicalLocation", location}}})}});
    }
    const ordered_json driver{{"name", "idempotency-openapi"}, {"rules", descriptors}};
    const ordered_json run{{"tool", {{"driver", driver}}}, {"results", results}};
    out << ordered_json{{"$schema", "https://json.schemastore.org/sarif-2.1.0.json"},
                        {"version", "2.1.0"},
                        {"runs", ordered_json::array({run})}}
               .dump(2)
        << '\n';
}

void write_operations(std::ostream& out, const std::vector<ApiOperation>& operations) {
    ordered_json list = ordered_json::array();
    for (const ApiOperation& operation : operations) {
        ordered_json entry{{"action", operation.action},
                           {"method", operation.method},
                           {"path", operation.full_path()},
                           {"keyed", operation.keyed},
                           {"key_required", operation.key_required}};
        entry.update(further_members(operation));
        list.push_back(std::move(entry));
    }
    ordered_json table{{"operations", std::move(list)}};
    if (names_header(operations)) {
        table["key_header"] = operations.front().key_header();
    }
    out << table.dump(2) << '\n';
}

void write_cpp(std::ostream& out, const std::vector<ApiOperation>& operations, const std::string& source,
               const std::string& namespace_name) {
    out << "// The operations of " << source << ".\n"
        << "// Written by idempotency-openapi operations --cpp; change the description and write it again.\n"
        << "// clang-format off\n#pragma once\n\n#include \"idempotency/stage.hpp\"\n\nnamespace " << namespace_name
        << " {\n\n";
    if (names_header(operations)) {
        out << std::format("inline constexpr const char* key_header = {};  // for the stage's option header\n\n",
                           cpp_literal(operations.front().key_header()));
    }
    std::map<std::string, Place> names;
    for (const ApiOperation& operation : operations) {
        const std::string name = cpp_name_of(operation);
        if (name == "key_header" && names_header(operations)) {
            throw Unusable(operation.place, "has the name key_header of the header's constant; change its operationId");
        }
        const auto [known, is_new] = names.emplace(name, operation.place);
        if (!is_new) {
            throw Unusable(operation.place, "has the name " + name + " of the operation at " +
                                                known->second.to_string() + "; change its operationId");
        }
        out << "inline const idempotency::Route " << name << "{\n    " << cpp_literal(operation.method) << ",\n    "
            << cpp_literal(operation.full_path()) << ",\n    {.action = " << cpp_literal(operation.action)
            << ", .keyed = " << (operation.keyed ? "true" : "false")
            << ", .key_required = " << (operation.key_required ? "true" : "false");
        const Options members = further_members(operation);
        for (const auto& [member, value] : members.items()) {
            out << std::format(", .{} = {}", member, cpp_initializer(member, value));
        }
        out << "}};\n\n";
    }
    out << "}  // namespace " << namespace_name << '\n';
}

}  // namespace openapi
