// The fingerprint, which tells a retry from another request with the same key. Stored keys depend
// on it, so it must never change. See docs/fingerprint.md.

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
	"unicode"
)

// fingerprints are the members of an opening that describe the request's target and body.
type fingerprints struct {
	Current string   `json:"fingerprint"`
	Older   []string `json:"older_fingerprints,omitempty"`
}

// fingerprintsOf reads the request into body. JSON that fits in memory counts in its canonical
// form, and any other body counts as bytes.
func fingerprintsOf(r *http.Request, body *requestBody, limit int64) (fingerprints, error) {
	path, query := targetOf(r)
	head := fmt.Sprintf("%s\n%s\n", strings.ToUpper(r.Method), path)
	hash := sha256.New()
	hash.Write([]byte(head))
	delimiter := delimiterOf(r)
	covered := &boundaryFilter{to: hash, delimiter: delimiter}
	if err := body.read(r, limit, covered); err != nil {
		return fingerprints{}, err
	}
	if body.size == 0 {
		if err := coverParsedForm(r, covered); err != nil {
			return fingerprints{}, err
		}
	}
	covered.end()
	ofBytes := withQuery(hash.Sum(nil), query)

	document := withoutBoundary(body.memory, delimiter)
	canonical, depth := canonicalJSON(document)
	if canonical == nil {
		return fingerprints{Current: ofBytes}, nil
	}
	hashOf := func(canonical []byte) string {
		sum := sha256.Sum256(append([]byte(head), canonical...))
		return withQuery(sum[:], query)
	}
	found := fingerprints{Current: hashOf(canonical)}
	if quoted := quoteLongNumbers(document); quoted != nil {
		exact, _ := canonicalJSON(quoted)
		found.Current = joinHashes(found.Current, hashOf(exact))
	}
	if mayHaveCountedAsBytes(canonical, depth) {
		found.Older = []string{ofBytes}
	}
	return found, nil
}

// mayHaveCountedAsBytes is for the keys of formats 4 and 5 whose fingerprint PostgreSQL has
// computed. The SQL-only installation hashes the bytes of JSON that is too deep for its stack, or
// that has a character which the database's encoding lacks.
func mayHaveCountedAsBytes(canonical []byte, depth int) bool {
	const tooDeepForSQL = 500
	isBeyondASCII := func(character rune) bool { return character > unicode.MaxASCII }
	return depth >= tooDeepForSQL || bytes.ContainsFunc(canonical, isBeyondASCII)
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
