// Reads and checks the members of an SQL argument that is a JSON object.
#include "json/json_argument.hpp"

#include <algorithm>

namespace idempotency {
namespace {

/// Calls `visit` with each token and value on the outermost level of an object or an array.
template <typename Visit>
void walk(JsonbContainer* container, Visit visit) {
    JsonbIterator* iterator = pg::call([&] { return JsonbIteratorInit(container); });
    JsonbValue value{};
    for (;;) {
        const JsonbIteratorToken token = pg::call([&] { return JsonbIteratorNext(&iterator, &value, true); });
        if (token == WJB_DONE) {
            return;
        }
        visit(token, value);
    }
}

bool is_array_of_strings(const JsonbValue& value) {
    if (value.type != jbvBinary || !JsonContainerIsArray(value.val.binary.data)) {
        return false;
    }
    bool all = true;
    walk(value.val.binary.data, [&](JsonbIteratorToken token, const JsonbValue& element) {
        all = all && (token != WJB_ELEM || element.type == jbvString);
    });
    return all;
}

bool has_kind(const JsonbValue& value, Members::Kind kind) {
    switch (kind) {
        case Members::Kind::string:
            return value.type == jbvString;
        case Members::Kind::strings:
            return is_array_of_strings(value);
        case Members::Kind::number:
            return value.type == jbvNumeric;
        case Members::Kind::boolean:
            return value.type == jbvBool;
        case Members::Kind::object:
            break;
    }
    return value.type == jbvBinary && JsonContainerIsObject(value.val.binary.data);
}

/// How an error message describes each kind of value, indexed by Members::Kind.
constexpr std::string_view kinds[] = {"a string", "an array of strings", "a number", "true or false", "an object"};

constexpr const char* see_protocol = "docs/protocol.md lists the members.";

}  // namespace

Members::Members(const char* argument, std::optional<Datum> object, std::span<const Known> known, Unknown unknown)
    : argument_(argument),
      known_(known),
      document_(object ? pg::make([&] { return DatumGetJsonbP(*object); }) : nullptr) {
    if (document_ == nullptr || !JB_ROOT_IS_OBJECT(document_)) {
        pg::fail(ERRCODE_INVALID_PARAMETER_VALUE, argument_ + " must be a JSON object", {}, see_protocol);
    }
    std::string_view name;
    walk(&document_->root, [&](JsonbIteratorToken token, const JsonbValue& value) {
        if (token == WJB_KEY) {
            name = string_of(value);
        } else if (token == WJB_VALUE && value.type != jbvNull) {
            keep(name, value, unknown);
        }
    });
}

void Members::keep(std::string_view name, const JsonbValue& value, Unknown unknown) {
    const auto found = std::ranges::find(known_, name, &Known::name);
    if (found == known_.end()) {
        if (unknown == Unknown::ignored) {
            return;
        }
        pg::fail(ERRCODE_INVALID_PARAMETER_VALUE, argument_ + " has the unknown member \"" + std::string(name) + "\"",
                 "The library may be newer than the functions in this database.",
                 "Correct the name, or update pg_idempotency in this database.");
    }
    if (!has_kind(value, found->kind)) {
        refuse(name, kinds[static_cast<int>(found->kind)]);
    }
    values_.at(static_cast<std::size_t>(found - known_.begin())) = value;
}

const JsonbValue* Members::find(std::string_view name) const {
    const auto found = std::ranges::find(known_, name, &Known::name);
    const std::optional<JsonbValue>& value = values_.at(static_cast<std::size_t>(found - known_.begin()));
    return value ? &*value : nullptr;
}

std::optional<std::string_view> Members::string(std::string_view name) const {
    const JsonbValue* const value = find(name);
    return value != nullptr ? std::optional(string_of(*value)) : std::nullopt;
}

std::string_view Members::required_string(std::string_view name) const {
    const std::string_view text = string(name).value_or("");
    if (text.empty()) {
        fail_missing(name);
    }
    return text;
}

std::vector<std::string_view> Members::strings(std::string_view name) const {
    std::vector<std::string_view> all;
    if (const JsonbValue* const array = find(name)) {
        walk(array->val.binary.data, [&](JsonbIteratorToken token, const JsonbValue& element) {
            if (token == WJB_ELEM) {
                all.push_back(string_of(element));
            }
        });
    }
    return all;
}

std::optional<Uuid> Members::uuid(std::string_view name) const {
    const std::optional<std::string_view> text = string(name);
    const std::optional<Uuid> value = text ? Uuid::parse(*text) : std::nullopt;
    if (text && !value) {
        refuse(name, "a UUID");
    }
    return value;
}

Uuid Members::required_uuid(std::string_view name) const {
    const std::optional<Uuid> value = uuid(name);
    if (!value) {
        fail_missing(name);
    }
    return *value;
}

std::optional<Datum> Members::number(std::string_view name) const {
    const JsonbValue* const value = find(name);
    return value != nullptr ? std::optional(NumericGetDatum(value->val.numeric)) : std::nullopt;
}

bool Members::boolean(std::string_view name, bool otherwise) const {
    const JsonbValue* const value = find(name);
    return value != nullptr ? value->val.boolean : otherwise;
}

JsonbContainer* Members::object(std::string_view name) const {
    const JsonbValue* const value = find(name);
    return value != nullptr ? value->val.binary.data : nullptr;
}

void Members::refuse(std::string_view name, std::string_view expected) const {
    pg::fail(ERRCODE_INVALID_PARAMETER_VALUE,
             "the member \"" + std::string(name) + "\" of " + argument_ + " must be " + std::string(expected), {},
             see_protocol);
}

void Members::fail_missing(std::string_view name) const {
    pg::fail(ERRCODE_NULL_VALUE_NOT_ALLOWED, argument_ + " needs the member \"" + std::string(name) + "\"", {},
             see_protocol);
}

}  // namespace idempotency
