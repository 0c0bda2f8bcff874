// Which headers of a response are stored, and how their bytes get through JSON.

package idempotency

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"
)

// headersToStore leaves out cookies, and what earlier middleware sets anew for each request. A
// trailer gets the prefix with which net/http sends it as a trailer again.
func headersToStore(response recording) http.Header {
	stored := http.Header{"Content-Type": {""}} // without a type, PostgreSQL would assume JSON
	add := func(name string, values []string) {
		isCookie := strings.EqualFold(strings.TrimPrefix(name, http.TrailerPrefix), "Set-Cookie")
		if len(values) > 0 && !isCookie {
			stored[name] = make([]string, len(values))
			for i, value := range values {
				stored[name][i] = toStoredText(value)
			}
		}
	}
	for name, values := range response.headers {
		name = http.CanonicalHeaderKey(name)
		isNew := !slices.Equal(values, response.earlierHeaders[name])
		if isNew || name == "Content-Type" {
			add(name, values)
		}
	}
	for name, values := range response.trailers {
		add(http.TrailerPrefix+name, values)
	}
	return stored
}

// trailersOf finds the trailers in the headers that a handler has left at its end.
func trailersOf(sent, final http.Header) http.Header {
	trailers := http.Header{}
	for _, line := range sent.Values("Trailer") {
		for name := range strings.SplitSeq(line, ",") {
			name = http.CanonicalHeaderKey(strings.TrimSpace(name))
			trailers[name] = final[name]
		}
	}
	for name, values := range final {
		if name, isTrailer := strings.CutPrefix(name, http.TrailerPrefix); isTrailer {
			trailers[name] = values
		}
	}
	return trailers
}

// addStoredHeaders adds what PostgreSQL has added or changed. PostgreSQL joins the lines of a
// header, which is no reason to change the first response.
func addStoredHeaders(headers http.Header, stored map[string]string) {
	for name, value := range stored {
		value = fromStoredText(value)
		isSame := value == strings.Join(headers.Values(name), ", ")
		if value != "" && !isSame && !strings.HasPrefix(name, http.TrailerPrefix) {
			headers.Set(name, value)
		}
	}
}

func replaceHeaders(headers, with http.Header) {
	clear(headers)
	maps.Copy(headers, with)
}

// In a value that is not UTF-8, all of our libraries store the bytes from 0x80 as U+EF80 to U+EFFF.
const standInBase = 0xef00

func isStandIn(character rune) bool {
	return standInBase+0x80 <= character && character <= standInBase+0xff
}

func toStoredText(value string) string {
	if utf8.ValidString(value) && !strings.ContainsFunc(value, isStandIn) {
		return value
	}
	var text strings.Builder
	for _, b := range []byte(value) {
		if b < utf8.RuneSelf {
			text.WriteByte(b)
		} else {
			text.WriteRune(standInBase + rune(b))
		}
	}
	return text.String()
}

func fromStoredText(text string) string {
	var value strings.Builder
	for _, character := range text {
		if isStandIn(character) {
			value.WriteByte(byte(character - standInBase))
		} else {
			value.WriteRune(character)
		}
	}
	return value.String()
}
