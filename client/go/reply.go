// The responses that do not come from the handler: replays and problems.

package idempotency

import (
	"encoding/json"
	"maps"
	"net/http"
	"strings"
	"time"
)

// A reply is a row of idempotency_open or idempotency_close, or a problem of our own.
type reply struct {
	next    string
	status  int
	headers map[string]string
	body    []byte

	claim     *claim        // if next is run
	waitLimit time.Duration // how long to open again while the reply allows waiting
	errorURL  string        // the type of a problem, with the placeholder {code}

	storedFingerprint string // if the key was refused because another secret, or none, has made it

	hasLostKey bool // a close has not found the mark that its attempt had committed
}

func problem(status int, code, detail string) reply {
	return problemWith("about:blank", status, code, map[string]any{"detail": detail})
}

const otherSecretReason = "other_secret"

// otherSecret is the problem that idempotency_open returns for a key under another secret. The
// first request may have had its effect, so the client must not be told to use a new key.
func otherSecret(errorURL string) reply {
	return problemWith(errorURL, http.StatusConflict, outcomeUnknown, map[string]any{
		"reason": otherSecretReason,
		"detail": "This server cannot read the first request with this Idempotency-Key. " +
			"Check its result before you send a new key.",
	})
}

func problemWith(errorURL string, status int, code string, members map[string]any) reply {
	document := map[string]any{
		"type":   strings.ReplaceAll(errorURL, "{code}", code),
		"title":  http.StatusText(status),
		"status": status,
		"code":   code,
	}
	maps.Copy(document, members)
	headers := map[string]string{"Content-Type": "application/problem+json"}
	return reply{status: status, headers: headers, body: []byte(asJSON(document))}
}

func (r reply) isReplay() bool {
	return r.headers["Idempotent-Replay"] == "true"
}

// problemCode is empty unless the reply is a problem with the key. A handler's own problem
// document, stored or replayed, can have a code too.
func (r reply) problemCode() string {
	if r.status < 400 || r.next == "stored" || r.isReplay() {
		return ""
	}
	var document struct{ Code string }
	_ = json.Unmarshal(r.body, &document)
	return document.Code
}

// allowsWaiting reports whether another attempt has the key and may finish soon. For a slow attempt
// PostgreSQL says send, and adds age_ms for libraries like this one, whose waiting takes no thread.
func (r reply) allowsWaiting() bool {
	if r.problemCode() != "request_in_progress" {
		return false
	}
	var document map[string]any
	_ = json.Unmarshal(r.body, &document)
	return r.next == "wait" || document["age_ms"] != nil
}

func (r reply) send(w http.ResponseWriter) {
	w.Header().Del("Content-Type") // a middleware may have set these two for another body
	w.Header().Del("Content-Length")
	for name, value := range r.headers {
		if value != "" || name != "Content-Type" {
			w.Header().Set(name, value)
		}
	}
	w.WriteHeader(r.status)
	_, _ = w.Write(r.body) // a client that has gone will retry
}
