// The JSON that PostgreSQL gets, and single members of the JSON that we receive.

package idempotency

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"io"
)

// Like PostgreSQL's type json, we accept a repeated name. Bytes that are not UTF-8 become U+FFFD.
var lenient = json.JoinOptions(jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))

// asJSON returns a string, because the drivers would send bytes as bytea. It escapes no character
// beyond ASCII, which jsonb would refuse in a database in SQL_ASCII.
func asJSON(facts any) string {
	text, _ := json.Marshal(facts, lenient, json.Deterministic(true)) // our values cannot fail
	return string(text)
}

// textMember returns a string in the outermost object of a JSON document, or else "". It reads the
// document once, and stops at the first byte unless that begins an object.
func textMember(document []byte, name string) (text string) {
	decoder := jsontext.NewDecoder(bytes.NewBuffer(document), lenient)
	if first, err := decoder.ReadToken(); err != nil || first.Kind() != '{' {
		return ""
	}
	for decoder.PeekKind() == '"' {
		found, err := decoder.ReadToken()
		if err != nil {
			return ""
		}
		isWanted := found.String() == name
		value, err := decoder.ReadValue()
		if err != nil {
			return ""
		}
		if isWanted {
			unquoted, _ := jsontext.AppendUnquote(nil, value) // any other value leaves it empty
			text = string(unquoted)
		}
	}
	if _, err := decoder.ReadToken(); err != nil { // the closing brace
		return ""
	}
	if _, err := decoder.ReadToken(); err != io.EOF {
		return ""
	}
	return text
}
