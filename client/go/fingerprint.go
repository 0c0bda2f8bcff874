// The fingerprint, which tells a retry from another request with the same key. Stored keys depend
// on it, so it must never change. See docs/formats.md.

package idempotency

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strings"
)

// A fingerprint is the plain hash of a request's target and body, in hexadecimal.
type fingerprint struct {
	current string

	// older is nil unless the body is JSON, and then hashes its bytes. PostgreSQL has computed the
	// fingerprint of some keys of formats 4 and 5, and the SQL-only installation hashes the bytes of
	// JSON that is too deep for its stack, or has a character that the database's encoding lacks.
	older func() string
}

// fingerprintOf reads the request into body. JSON that fits in memory counts in its canonical form,
// and any other body counts as bytes.
func fingerprintOf(r *http.Request, body *requestBody, limit int64) (fingerprint, error) {
	if err := body.read(r, limit); err != nil {
		return fingerprint{}, err
	}
	path, query := targetOf(r)
	head := strings.ToUpper(r.Method) + "\n" + path + "\n"
	delimiter := delimiterOf(r)
	document := withoutBoundary(body.memory, delimiter)
	canonical, mayHaveRounded := canonicalJSON(document)
	if canonical == nil {
		sum, err := hashOfBytes(head, r, body, delimiter)
		return fingerprint{current: withQuery(sum, query)}, err
	}

	hashOf := func(text []byte) string {
		hash := sha256.New()
		hash.Write([]byte(head))
		hash.Write(text)
		return withQuery(hash.Sum(nil), query)
	}
	current := hashOf(canonical)
	if mayHaveRounded {
		if quoted := quoteLongNumbers(document); quoted != nil {
			exact, _ := canonicalJSON(quoted)
			current = joinHashes(current, hashOf(exact))
		}
	}
	return fingerprint{current: current, older: func() string { return hashOf(document) }}, nil
}

// closestTo chooses what to send for a key whose row has this plain fingerprint.
func (f fingerprint) closestTo(stored string) string {
	if stored != f.current && f.older != nil && stored == f.older() {
		return stored
	}
	return f.current
}

func hashOfBytes(
	head string, r *http.Request, body *requestBody, delimiter []byte,
) (sum []byte, err error) {
	hash := sha256.New()
	hash.Write([]byte(head))
	covered := &boundaryFilter{to: hash, delimiter: delimiter}
	if body.size == 0 {
		err = coverParsedForm(r, covered)
	} else if _, err = io.Copy(covered, body.reader()); err != nil {
		err = fmt.Errorf("the body could not be read from its temporary file: %w", err)
	}
	covered.end()
	return hash.Sum(nil), err
}

// withQuery turns the hash of a method, a path and a body into a fingerprint in hexadecimal.
func withQuery(sum []byte, query string) string {
	if query == "" {
		return hex.EncodeToString(sum)
	}
	second := sha256.Sum256(append(sum, query...))
	return hex.EncodeToString(second[:])
}

// targetOf returns the path and the query as the client sent them, with the replacements that
// stored keys have, because PostgreSQL once computed their fingerprints.
func targetOf(r *http.Request) (path, query string) {
	target := r.RequestURI
	if !strings.HasPrefix(target, "/") { // the client has sent a whole URL, as to a proxy
		target = r.URL.RequestURI()
	}
	path, query, _ = strings.Cut(strings.ToValidUTF8(target, "_"), "?")
	return strings.ReplaceAll(path, "#", "%23"), query
}

// delimiterOf returns what separates the parts of an upload, or nil. A retry has a new boundary.
func delimiterOf(r *http.Request) []byte {
	_, parameters, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if err != nil || parameters["boundary"] == "" {
		return nil
	}
	return []byte("--" + parameters["boundary"])
}

func withoutBoundary(body, delimiter []byte) []byte {
	if delimiter == nil {
		return body
	}
	return bytes.ReplaceAll(body, delimiter, []byte("--"))
}

// boundaryFilter does what withoutBoundary does, for a body that comes in pieces. It writes to a
// hash, which never fails.
type boundaryFilter struct {
	to        io.Writer
	delimiter []byte
	rest      []byte // the end of the last piece, where a delimiter may have begun
}

func (f *boundaryFilter) Write(piece []byte) (int, error) {
	if f.delimiter == nil {
		return f.to.Write(piece)
	}
	text := append(f.rest, piece...)
	for {
		before, after, isFound := bytes.Cut(text, f.delimiter)
		if !isFound {
			break
		}
		f.to.Write(before)
		f.to.Write([]byte("--"))
		text = after
	}
	certain := max(0, len(text)-len(f.delimiter)+1)
	f.to.Write(text[:certain])
	f.rest = append(f.rest[:0], text[certain:]...)
	return len(piece), nil
}

func (f *boundaryFilter) end() {
	f.to.Write(f.rest)
}
