// Canonical JSON (RFC 8785). encoding/json only checks the syntax. We write the form straight from
// the document's text, because building a tree of its values would take most of the time.

package idempotency

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

const deepestJSON = 1000

// canonicalJSON returns the canonical form of a document, and whether a number is long enough to
// lose digits in it. The form is nil if the document has none, for a reason in docs/formats.md.
func canonicalJSON(document []byte) (canonical []byte, mayHaveRounded bool) {
	if !utf8.Valid(document) || !json.Valid(document) {
		return nil, false
	}
	ends, depth := findContainers(document)
	if depth > deepestJSON {
		return nil, false
	}
	w := canonicalWriter{text: document, ends: ends, out: make([]byte, 0, len(document))}
	w.writeValue(w.nextToken(0))
	if w.hasNoForm {
		return nil, false
	}
	return w.out, w.mayHaveRounded
}

// findContainers returns where each array and object of a valid document ends, indexed by its
// start, and the levels of nesting. To sort an object's members we skip their values, and without
// these ends, each level would read all deeper levels again.
func findContainers(text []byte) (ends []int32, depth int) {
	ends = make([]int32, len(text)) // a text has at most longestBodyInMemory bytes
	var starts []int
	for at := 0; at < len(text); at++ {
		switch text[at] {
		case '"':
			at = endOfString(text, at) - 1
		case '[', '{':
			starts = append(starts, at)
			depth = max(depth, len(starts))
		case ']', '}':
			innermost := len(starts) - 1
			ends[starts[innermost]] = int32(at + 1)
			starts = starts[:innermost]
		}
	}
	return ends, depth
}

// endOfString returns the position after the closing quote.
func endOfString(text []byte, start int) int {
	at := start + 1
	for ; text[at] != '"'; at++ {
		if text[at] == '\\' {
			at++
		}
	}
	return at + 1
}

// canonicalWriter relies on the text being valid JSON, so it never looks for a syntax error.
type canonicalWriter struct {
	text      []byte
	ends      []int32 // from findContainers
	out       []byte
	hasNoForm bool // because of a duplicate name, a lone surrogate or a number that is too large

	mayHaveRounded bool
}

// isSeparator is true for white space, a comma and a colon.
func isSeparator(character byte) bool {
	return character <= ' ' || character == ',' || character == ':'
}

// nextToken returns the first position, from this one on, that holds no separator.
func (w *canonicalWriter) nextToken(at int) int {
	for isSeparator(w.text[at]) {
		at++
	}
	return at
}

// endOfValue returns the position after the value.
func (w *canonicalWriter) endOfValue(start int) int {
	switch w.text[start] {
	case '[', '{':
		return int(w.ends[start])
	case '"':
		return endOfString(w.text, start)
	}
	for length, character := range w.text[start:] {
		if isSeparator(character) || character == ']' || character == '}' {
			return start + length
		}
	}
	return len(w.text)
}

// writeValue returns the position after the value.
func (w *canonicalWriter) writeValue(start int) (end int) {
	end = w.endOfValue(start)
	switch value := w.text[start:end]; value[0] {
	case '{':
		w.writeObject(start)
	case '[':
		w.writeArray(start)
	case '"':
		w.writeString(value)
	case 't', 'f', 'n':
		w.out = append(w.out, value...)
	default:
		w.writeNumber(value)
	}
	return end
}

func (w *canonicalWriter) writeArray(start int) {
	w.out = append(w.out, '[')
	first := w.nextToken(start + 1)
	for at := first; w.text[at] != ']'; {
		if at != first {
			w.out = append(w.out, ',')
		}
		end := w.writeValue(at)
		at = w.nextToken(end)
	}
	w.out = append(w.out, ']')
}

func (w *canonicalWriter) writeObject(start int) {
	type member struct {
		quotedName, name []byte
		valueStart       int
	}
	members := make([]member, 0, 8) // a small object needs no allocation
	for at := w.nextToken(start + 1); w.text[at] != '}'; {
		nameEnd := endOfString(w.text, at)
		quotedName, valueStart := w.text[at:nameEnd], w.nextToken(nameEnd)
		members = append(members, member{quotedName, w.unquote(quotedName), valueStart})
		at = w.nextToken(w.endOfValue(valueStart))
	}
	slices.SortFunc(members, func(a, b member) int { return compareAsUTF16(a.name, b.name) })

	w.out = append(w.out, '{')
	for i, member := range members {
		if i > 0 {
			w.out = append(w.out, ',')
			w.hasNoForm = w.hasNoForm || bytes.Equal(member.name, members[i-1].name)
		}
		w.writeString(member.quotedName)
		w.out = append(w.out, ':')
		w.writeValue(member.valueStart)
	}
	w.out = append(w.out, '}')
}

// compareAsUTF16 compares UTF-8 by its UTF-16 code units, as RFC 8785 sorts names.
func compareAsUTF16(a, b []byte) int {
	for i := 0; i < min(len(a), len(b)); i++ {
		if a[i] != b[i] {
			return cmp.Compare(rankInUTF16(a[i]), rankInUTF16(b[i]))
		}
	}
	return cmp.Compare(len(a), len(b))
}

// rankInUTF16 orders the bytes of UTF-8. The two encodings sort alike, except that UTF-16 puts
// U+E000 to U+FFFF last, after the surrogate pairs. Only these characters have the bytes EE and EF.
func rankInUTF16(b byte) int {
	if b == 0xee || b == 0xef {
		return int(b) + 0x100
	}
	return int(b)
}

func (w *canonicalWriter) writeNumber(text []byte) {
	if len(text) <= safeDigits && !bytes.ContainsAny(text, "-.eE") {
		w.out = append(w.out, text...)
		return
	}
	w.mayHaveRounded = w.mayHaveRounded || len(text) > safeDigits
	switch number, err := strconv.ParseFloat(string(text), 64); {
	case err != nil:
		w.hasNoForm = true
	case number == 0: // Marshal writes numbers as RFC 8785 does, except for -0
		w.out = append(w.out, '0')
	default:
		canonical, _ := json.Marshal(number) // a finite number cannot fail
		w.out = append(w.out, canonical...)
	}
}

var shortEscapes = [256]string{
	'"': `\"`, '\\': `\\`, '\b': `\b`, '\t': `\t`, '\n': `\n`, '\f': `\f`, '\r': `\r`,
}

func (w *canonicalWriter) writeString(quoted []byte) {
	if bytes.IndexByte(quoted, '\\') < 0 { // then it has no character that needs an escape
		w.out = append(w.out, quoted...)
		return
	}
	w.out = append(w.out, '"')
	for _, character := range w.unquote(quoted) {
		switch {
		case shortEscapes[character] != "":
			w.out = append(w.out, shortEscapes[character]...)
		case character < ' ':
			w.out = fmt.Appendf(w.out, `\u%04x`, character)
		default:
			w.out = append(w.out, character)
		}
	}
	w.out = append(w.out, '"')
}

// unquote returns the characters of a string. json.Unmarshal would replace a lone surrogate with
// U+FFFD, which would give different documents the same form.
func (w *canonicalWriter) unquote(quoted []byte) []byte {
	rest := quoted[1 : len(quoted)-1]
	if bytes.IndexByte(rest, '\\') < 0 {
		return rest
	}
	characters := make([]byte, 0, len(rest))
	for at := bytes.IndexByte(rest, '\\'); at >= 0; at = bytes.IndexByte(rest, '\\') {
		character, length := decodeEscape(rest[at:])
		w.hasNoForm = w.hasNoForm || utf16.IsSurrogate(character)
		characters = utf8.AppendRune(append(characters, rest[:at]...), character)
		rest = rest[at+length:]
	}
	return append(characters, rest...)
}

var escapedCharacters = [256]rune{
	'"': '"', '\\': '\\', '/': '/', 'b': '\b', 't': '\t', 'n': '\n', 'f': '\f', 'r': '\r',
}

const unicodeEscapeLength = len(`\u0000`)

// decodeEscape reads the escape or the surrogate pair that begins the text. It returns a lone
// surrogate as it is.
func decodeEscape(text []byte) (character rune, length int) {
	if text[1] != 'u' {
		return escapedCharacters[text[1]], len(`\n`)
	}
	unit := escapedUnit(text)
	if utf16.IsSurrogate(unit) {
		pair := utf16.DecodeRune(unit, escapedUnit(text[unicodeEscapeLength:]))
		if pair != utf8.RuneError {
			return pair, 2 * unicodeEscapeLength
		}
	}
	return unit, unicodeEscapeLength
}

// escapedUnit returns the code unit of the \u escape that begins the text, or 0 if there is none.
func escapedUnit(text []byte) rune {
	if !bytes.HasPrefix(text, []byte(`\u`)) {
		return 0
	}
	unit, _ := strconv.ParseUint(string(text[2:unicodeEscapeLength]), 16, 16)
	return rune(unit)
}
