// Reads and checks x-idempotency, so that a mistake is reported with its line and not by the first request.
#include "options.hpp"

#include <algorithm>
#include <cstdint>
#include <format>
#include <iterator>
#include <regex>

namespace openapi {
namespace {

using Value = nlohmann::ordered_json;

bool is_flag(const Value& value) { return value.is_boolean(); }

template <std::uint64_t least, std::uint64_t most = INT64_MAX>
bool is_number(const Value& value) {
    return value.is_number_unsigned() && value.get<std::uint64_t>() >= least && value.get<std::uint64_t>() <= most;
}

bool is_final_status(const Value& value) {
    return is_number<400, 499>(value) && value != 401 && value != 428 && value != 429;
}

/// Whether the value is UTF-8, and has no zero byte, at which a C++ literal would end.
bool is_text(const Value& value) try {
    return value.is_string() && !value.get<std::string>().contains('\0') && !value.dump().empty();
} catch (const Value::type_error&) {  // from dump()
    return false;
}

bool is_text_without(const Value& value, const char* mistake) {
    return is_text(value) && !std::regex_search(value.get<std::string>(), std::regex(mistake));
}

bool is_token(const Value& value) { return is_text_without(value, R"(^$|[^-a-zA-Z0-9_!#$%&'*+.^`|~])"); }
bool is_prefix(const Value& value) { return is_text_without(value, R"(^[^/]|/$|[?#\s])"); }
bool is_location(const Value& value) { return is_text_without(value, R"(\{(?!resource_id\})|[ [:cntrl:]])"); }
bool is_pointer(const Value& value) { return is_text_without(value, R"(^(?!/)|~(?![01])|/\*$)"); }

template <auto is_element>
bool is_list_of(const Value& value) {
    return value.is_array() && std::ranges::all_of(value, is_element);
}

struct Option {
    std::string_view name;
    bool (*accepts)(const Value&);
    std::string_view expected = "true or false";
    bool is_member = true;  ///< of idempotency::Operation
};

/// The members of idempotency::Operation are in the order of their declarations.
constexpr Option known_options[] = {
    {"body_limit", is_number<1>, "a positive number of bytes"},
    {"location", is_location, "a URL with no other placeholder than {resource_id}"},
    {"statement", is_text, "the text of an SQL statement"},
    {"redirects", is_flag},
    {"in_steps", is_flag},
    {"ttl", is_number<0>, "a number of seconds"},
    {"ignored_fields", is_list_of<is_pointer>, "a list of JSON Pointers to members, such as [/items/*/nonce]"},
    {"allows_query", is_flag},
    {"binary", is_flag},
    {"temporary_statuses", is_list_of<is_number<400, 599>>, "a list of statuses from 400 to 599"},
    {"replay_cookies", is_list_of<is_token>, "a list of cookie names"},
    {"atomic", is_flag},
    {"final_statuses", is_list_of<is_final_status>, "a list of statuses from 400 to 499, except 401, 428 and 429"},
    {"upload", is_flag, "true or false", false},
    {"prefix", is_prefix, "empty, or a path without a final slash, such as /api/v1", false},
    {"header", is_token, "the name of a header", false},
};

const Option& option_named(const std::string& name, const Place& place) {
    std::string names;
    for (const Option& option : known_options) {
        if (option.name == name) {
            return option;
        }
        names += std::format("{}{}", names.empty() ? "" : ", ", option.name);
    }
    throw Unusable(place, std::format("x-idempotency has no option \"{}\"; its options are {}", name, names));
}

/// A boolean, a number or a text. It is null for any other node, which no option accepts.
Value scalar_of(const Node& node) {
    if (!node.is_scalar()) {
        return nullptr;
    }
    const Value parsed = Value::parse(node.text(), nullptr, false);
    return node.is_unquoted() && (parsed.is_boolean() || parsed.is_number()) ? parsed : Value(node.text());
}

Value value_of(const Node& node) {
    if (!node.is_list()) {
        return scalar_of(node);
    }
    Value list = Value::array();
    std::ranges::transform(node.elements(), std::back_inserter(list), scalar_of);
    return list;
}

void add_options(Options& options, const Node& mapping) {
    if (mapping && !mapping.is_map()) {
        throw Unusable(mapping.place(), "x-idempotency must be a mapping of options, such as {ttl: 3600}");
    }
    for (const auto& [name, node] : mapping.members()) {
        const Option& option = option_named(name, node.place());
        options[name] = value_of(node);
        if (!option.accepts(options[name])) {
            throw Unusable(node.place(), std::format("x-idempotency: {} must be {}", name, option.expected));
        }
    }
}

}  // namespace

Options options_of(const Node& root, const Node& path_item, const Node& operation) {
    Options options = Options::object();
    add_options(options, root["x-idempotency"]);
    for (const Node& mapping : {path_item["x-idempotency"], operation["x-idempotency"]}) {
        add_options(options, mapping);
        if (mapping["header"]) {
            throw Unusable(mapping["header"].place(),
                           "x-idempotency: a stage reads one header, so name it at the top of the description");
        }
    }
    const Value temporary = options.value("temporary_statuses", Value::array());
    for (const Value& status : options.value("final_statuses", Value::array())) {
        if (std::ranges::count(temporary, status) > 0) {
            throw Unusable(operation.place(),
                           std::format("has {} in both final_statuses and temporary_statuses", status.dump()));
        }
    }
    return options;
}

Options members_of_operation(const Options& options) {
    Options members = Options::object();
    for (const Option& option : known_options) {
        if (option.is_member && options.contains(option.name)) {
            members[option.name] = options[option.name];
        }
    }
    return members;
}

}  // namespace openapi
