//go:build released

// tests/conformance/apps/go/check.sh runs this file here and in the package of 1.10, and compares
// the two lists. A fingerprint that differs would turn the retry of a stored key into an error.

package idempotency

import (
	"bytes"
	"fmt"
	"math"
	"math/rand"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"testing"
)

var (
	// Several spell the same character, so that names are equal although their texts differ.
	stringParts = []string{
		"a", `\u0061`, "b", "id", "/", `\/`, `\\`, `\u005C`, `\"`, `\u0022`, "u", "d83d",
		`\b`, `\f`, `\n`, `\r`, `\t`, `\u000a`, `\u0000`, `\u001F`, "\x7f", "<", "\u2028",
		",", ":", " ", "[", "]", "{", "}", "é", "è", `\u00e9`, "\ud7ff", "\ue000", `\ue000`,
		"\ufffd", `\ufffd`, "\uffff", "\U00010000", "😀", "😁", `\ud83d\uDE00`, "\U0010ffff",
	}
	badStringParts = []string{
		`\ud83d`, `\ude00`, `\ud83d\ud83d`, `\ude00\ud83d`, `\ud83d\\ude00`, `\u12`, `\x`, "\n",
		"\xff", "\xc0\x80", "\xed\xa0\x80",
	}
	literals = strings.Fields(`true false null 0 -0 -0.0 0e5 1 -1 10 1.0 1.50 1e2 1E+21 1e21 1e-7
		0.000001 1e-400 -1e-400 5e-324 1.7976931348623157e308 999999999999999 -999999999999999
		9007199254740993 -9007199254740993 100000000000000000000 1000000000000000000000`)
	badLiterals = strings.Fields(`1e400 -1e400 1.7976931348623159e308 01 - +1 1. .5 NaN tru`)
	spaces      = []string{"", "", "", " ", "\r\n\t"}
)

type generator struct{ *rand.Rand }

func (g generator) oneOf(choices []string) string {
	return choices[g.Intn(len(choices))]
}

func (g generator) mostlyOneOf(usual, rare []string) string {
	if g.Intn(50) == 0 {
		return g.oneOf(rare)
	}
	return g.oneOf(usual)
}

func (g generator) spaced(text string) string {
	return g.oneOf(spaces) + text + g.oneOf(spaces)
}

// several joins up to four parts.
func (g generator) several(separator string, part func() string) string {
	parts := make([]string, g.Intn(5))
	for i := range parts {
		parts[i] = part()
	}
	return strings.Join(parts, separator)
}

func (g generator) quoted() string {
	part := func() string { return g.mostlyOneOf(stringParts, badStringParts) }
	return g.spaced(`"` + g.several("", part) + `"`)
}

func (g generator) scalar() string {
	switch g.Intn(4) {
	case 0:
		return strconv.FormatInt(int64(g.Uint64())>>g.Intn(64), 10)
	case 1:
		return fmt.Sprint(math.Float64frombits(g.Uint64()))
	case 2:
		return g.mostlyOneOf(literals, badLiterals)
	}
	return g.quoted()
}

func (g generator) value(levels int) string {
	element := func() string { return g.value(levels - 1) }
	member := func() string { return g.quoted() + ":" + element() }
	switch kind := g.Intn(4); {
	case levels == 0 || kind == 0:
		return g.spaced(g.scalar())
	case kind == 1:
		return g.spaced("[" + g.spaced(g.several(",", element)) + "]")
	}
	return g.spaced("{" + g.spaced(g.several(",", member)) + "}")
}

// document damages one in five.
func (g generator) document() string {
	text := []byte(g.value(3))
	switch at := g.Intn(len(text)); g.Intn(10) {
	case 0:
		text[at] = byte(g.Intn(256))
	case 1:
		text = text[:at]
	}
	return string(text)
}

// documentsAtTheLimits have spaces, so that their bytes differ from their canonical form.
func documentsAtTheLimits() (documents []string) {
	for _, depth := range []int{499, 500, 1000, 1001, 10_001} {
		documents = append(documents,
			strings.Repeat("[ ", depth)+strings.Repeat("]", depth),
			strings.Repeat(`{"b":1, "a":`, depth)+"1"+strings.Repeat("}", depth))
	}
	for size := longestBodyInMemory - 1; size <= longestBodyInMemory+1; size++ {
		documents = append(documents, `[ "`+strings.Repeat("a", size-len(`[ ""]`))+`"]`)
	}
	return documents
}

func TestListFingerprintsOfGeneratedDocuments(t *testing.T) {
	documents := documentsAtTheLimits()
	seeded := generator{rand.New(rand.NewSource(1))}
	for len(documents) < 50_000 {
		documents = append(documents, seeded.document())
	}

	var list bytes.Buffer
	for _, document := range documents {
		r := httptest.NewRequest("POST", "/", strings.NewReader(document))
		body := &requestBody{}
		found, err := fingerprintsOf(r, body, DefaultBodyLimit)
		body.close()
		fmt.Fprintf(&list, "%.500q %v %v\n", document, found, err)
	}
	if err := os.WriteFile(os.Getenv("FINGERPRINTS"), list.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
}
