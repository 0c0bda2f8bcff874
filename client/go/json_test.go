package idempotency

import "testing"

func TestOnlyAStringInTheOutermostObjectOfValidJSONIsAMember(t *testing.T) {
	for document, want := range map[string]string{
		` {"a": [{"id": "x"}], "id": "y"} `: "y",
		`{"\u0069d": "\u0079"}`:             "y",
		`{"id": "x", "id": "y"}`:            "y",
		"{\"a\": \"\xff\", \"id\": \"y\"}":  "y",
		`{"id": "x", "id": 1}`:              "",
		`{"id": ["x"]}`:                     "",
		`{"ID": "x"}`:                       "",
		`[{"id": "x"}]`:                     "",
		`{"id": "x"`:                        "",
		`{"id": "x",}`:                      "",
		`{"id": "x"} {}`:                    "",
		``:                                  "",
	} {
		if got := textMember([]byte(document), "id"); got != want {
			t.Errorf("%q: got %q, want %q", document, got, want)
		}
	}
}

func TestArgumentsHaveNoEscapesBeyondASCII(t *testing.T) {
	got := asJSON([]string{"\u00e9\u2028\u2029\xff", `\u2028`})
	if want := "[\"\u00e9\u2028\u2029\ufffd\"," + `"\\u2028"]`; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
