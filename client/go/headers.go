// Which headers of a response are stored, and which ones a client gets.

package idempotency

import (
	"maps"
	"net/http"
	"slices"
	"strings"
)

// headersOfHandler leaves out what earlier middleware sets anew for each request. A trailer gets
// the prefix with which net/http sends it as a trailer again.
func headersOfHandler(response recording) http.Header {
	headers := http.Header{}
	for name, values := range response.headers {
		name = http.CanonicalHeaderKey(name)
		isNew := !slices.Equal(values, response.earlierHeaders[name])
		if len(values) > 0 && (isNew || name == "Content-Type") {
			headers[name] = values
		}
	}
	for name, values := range response.trailers {
		if len(values) > 0 && !strings.EqualFold(name, "Set-Cookie") {
			headers[http.TrailerPrefix+name] = values
		}
	}
	return headers
}

// isOmitted reports whether a replay lacks this header, because it describes one connection, one
// browser, or the time of the first response. The name is in lower case.
func isOmitted(name string) bool {
	switch name {
	case "connection", "content-length", "correlation-id", "date", "keep-alive", "retry-after",
		"server", "set-cookie", "trailer", "transfer-encoding", "upgrade", "x-powered-by":
		return true
	}
	return strings.HasPrefix(name, "ratelimit") || strings.HasPrefix(name, "x-ratelimit")
}

func headersToSeal(headers http.Header) []headerLine {
	var lines []headerLine
	for name, values := range headers {
		if name = strings.ToLower(name); !isOmitted(name) {
			lines = append(lines, headerLine{name, strings.Join(values, ", ")})
		}
	}
	return lines
}

// headersToReplay drops the cookies that another of our libraries can have sealed.
func headersToReplay(lines []headerLine, isReplay bool) map[string]string {
	headers := map[string]string{}
	for _, line := range lines {
		if name, isTrailer := strings.CutPrefix(line.name, "trailer:"); isTrailer {
			headers[http.TrailerPrefix+http.CanonicalHeaderKey(name)] = line.value
		} else if !isOmitted(line.name) {
			headers[http.CanonicalHeaderKey(line.name)] = line.value
		}
	}
	if isReplay {
		headers["Idempotent-Replay"] = "true"
	}
	return headers
}

// headersToAdd makes the first response equal to its replays. For a sealed response, the headers
// that idempotency_close returns are only stand-ins.
func headersToAdd(end ending, closed reply) map[string]string {
	switch {
	case closed.next != "stored":
		return nil
	case end.Secret:
		return closed.headers
	}
	return end.addedHeaders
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

func replaceHeaders(headers, with http.Header) {
	clear(headers)
	maps.Copy(headers, with)
}

// If a header in a plain row is not UTF-8, its bytes from 0x80 are stored as U+EF80 to U+EFFF.
const standInBase = 0xef00

func isStandIn(character rune) bool {
	return standInBase+0x80 <= character && character <= standInBase+0xff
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
