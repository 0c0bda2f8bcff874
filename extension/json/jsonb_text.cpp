// jsonb_out copies each string, and then appends it byte by byte. We append a string without escapes in one piece, and
// leave the reading of jsonb, all other strings and the numbers to the server.
#include "json/jsonb_text.hpp"

#include <string_view>

#include "core/json_bytes.hpp"
#include "pg/boundary.hpp"

namespace idempotency {
namespace {

/// Use it inside of pg::call, because its functions may raise server errors.
class Printer {
public:
    /// The buffer begins with room for a varlena header, so that it can be returned as the text, without a copy.
    explicit Printer(int expected_size) {
        initStringInfo(&text_);
        enlargeStringInfo(&text_, expected_size);
        appendStringInfoSpaces(&text_, VARHDRSZ);
    }

    Datum print(Jsonb* document) {
        const bool has_brackets = !JB_ROOT_IS_SCALAR(document);  // jsonb keeps a scalar as an array of one
        JsonbIterator* tokens = JsonbIteratorInit(&document->root);
        JsonbValue value{};
        for (JsonbIteratorToken token{}; (token = JsonbIteratorNext(&tokens, &value, false)) != WJB_DONE;) {
            if (has_brackets || token == WJB_ELEM) {
                append_token(token, value);
            }
        }
        SET_VARSIZE(text_.data, text_.len);
        return PointerGetDatum(text_.data);
    }

private:
    void append_token(JsonbIteratorToken token, const JsonbValue& value) {
        if (token == WJB_END_ARRAY || token == WJB_END_OBJECT) {
            append(token == WJB_END_ARRAY ? "]" : "}");
            separator_ = ", ";
            return;
        }
        append(separator_);
        if (token == WJB_BEGIN_ARRAY || token == WJB_BEGIN_OBJECT) {
            append(token == WJB_BEGIN_ARRAY ? "[" : "{");
            separator_ = "";
        } else {
            append_scalar(value);
            separator_ = token == WJB_KEY ? ": " : ", ";
        }
    }

    void append_scalar(const JsonbValue& value) {
        if (value.type == jbvString) {
            append_string({value.val.string.val, static_cast<std::size_t>(value.val.string.len)});
        } else if (value.type == jbvNumeric) {
            append(DatumGetCString(DirectFunctionCall1(numeric_out, NumericGetDatum(value.val.numeric))));
        } else if (value.type == jbvBool) {
            append(value.val.boolean ? "true" : "false");
        } else {
            append("null");
        }
    }

    void append_string(std::string_view string) {
        if (json_bytes::is_plain(string)) {
            append("\"");
            append(string);
            append("\"");
        } else {
            escape_json(&text_, pnstrdup(string.data(), string.size()));
        }
    }

    void append(std::string_view bytes) {
        const int size = static_cast<int>(bytes.size());
        if (size >= text_.maxlen - text_.len) {
            enlargeStringInfo(&text_, size);
        }
        text_.len += static_cast<int>(bytes.copy(text_.data + text_.len, size));
    }

    StringInfoData text_{};
    std::string_view separator_;  ///< what precedes the next token, unless that ends a container
};

}  // namespace

Datum text_of(Datum jsonb) {
    return pg::make([&] {
        Jsonb* const document = DatumGetJsonbP(jsonb);
        return Printer(static_cast<int>(VARSIZE(document))).print(document);
    });
}

}  // namespace idempotency
