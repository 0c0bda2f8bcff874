package idempotency

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
)

// tests/faults/fuzz/differential.py passes its random documents in VECTORS.
func TestEachVectorHasItsFingerprint(t *testing.T) {
	file := os.Getenv("VECTORS")
	if file == "" {
		file = "../../tests/vectors/fingerprint.json"
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var vectors []struct{ Name, Method, Path, Body, SHA256 string }
	if err := json.Unmarshal(text, &vectors); err != nil {
		t.Fatal(err)
	}
	for _, vector := range vectors {
		body, _ := hex.DecodeString(vector.Body)
		r := httptest.NewRequest(vector.Method, "/", bytes.NewReader(body))
		r.RequestURI = vector.Path
		got, err := fingerprintOf(r, &requestBody{}, DefaultBodyLimit)
		if got.current != vector.SHA256 {
			t.Errorf("%s: got %s, %v", vector.Name, got.current, err)
		}
	}
	if len(vectors) == 0 {
		t.Error("no vector was tested")
	}
}

// Each case has the start of its fingerprint, and in brackets that of its older fingerprint. Stored
// keys have them, so a change would turn their retries into errors.
func TestRecordedRequestsKeepTheirFingerprints(t *testing.T) {
	const form, upload = "application/x-www-form-urlencoded", "multipart/form-data; boundary=b"
	for _, r := range []struct{ target, contentType, body, starts string }{
		{"/orders", "application/json", `{"b": 1.0, "a": "\u00e9"}`, "652251db [bbe30849]"},
		{"/orders", "application/json", "[]" + strings.Repeat(" ", 1<<20-2), "f1a80f93 [cee938f7]"},
		{"/orders", "", " 1e0 ", "2bbc02eb [3152e95b]"},
		{"/orders", "application/json", `{"a": 1, "a": 2}`, "66c98878 []"},
		{"/orders", "application/json; boundary=b", `[ "--b" ]`, "5a8640a4 [3eb7c2d7]"},
		{"/orders", form, "b=1&a=%E9+", "e9baa2b8 []"},
		{"/files", upload, "--b\r\n\xff\r\n--b--", "87426482 []"},
		{"/or%20ders?b=1?&a=%20#c", "application/json", "{ }", "0e265dc3 [73a4690a]"},
		{"/orders?", "", "", "c021f219 []"},
		{"/caf\xe9?a=\xe9", "", "", "61adbaa9 []"},
	} {
		sent := httptest.NewRequest("POST", r.target, strings.NewReader(r.body))
		sent.Header.Set("Content-Type", r.contentType)
		got, err := fingerprintOf(sent, &requestBody{}, DefaultBodyLimit)
		older := ""
		if got.older != nil {
			older = got.older()
		}
		starts := fmt.Sprintf("%.8s [%.8s]", got.current, older)
		if starts != r.starts {
			t.Errorf("%q with %.40q: got %s, %v", r.target, r.body, starts, err)
		}
	}
}

func TestOlderFingerprintIsComputedOnlyAfterAMismatch(t *testing.T) {
	calls := 0
	hash := fingerprint{current: "aa", older: func() string { calls++; return "bb" }}
	sealed := newSealedRequest([]*secret{newSecret(firstSecret)}, reporter{}, "ann", hash)
	if sealed.adopt("aa"); sealed.sent != "aa" || calls != 0 {
		t.Errorf("a row with the current fingerprint: sent %s after %d calls", sealed.sent, calls)
	}
	for stored, want := range map[string]string{"bb": "bb", "cc": "aa"} {
		if sealed.adopt(stored); sealed.sent != want {
			t.Errorf("a row with %s: sent %s, want %s", stored, sealed.sent, want)
		}
	}
}

func TestBoundaryDoesNotCountWhereverThePiecesEnd(t *testing.T) {
	body := []byte("--ab-\r\nx---ab---ab--a--ab\r\n--ab---\r\n--a")
	for _, delimiter := range []string{"--ab-", "---", "--a"} {
		want := withoutBoundary(body, []byte(delimiter))
		for size := 1; size <= len(body); size++ {
			var got bytes.Buffer
			filter := &boundaryFilter{to: &got, delimiter: []byte(delimiter)}
			for start := 0; start < len(body); start += size {
				filter.Write(body[start:min(start+size, len(body))])
			}
			filter.end()
			if !bytes.Equal(got.Bytes(), want) {
				t.Errorf("%s in pieces of %d: got %q, want %q", delimiter, size, &got, want)
			}
		}
	}
}
