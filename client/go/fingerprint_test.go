package idempotency

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"net/http/httptest"
	"os"
	"testing"
)

// The store has no pool, so a vector that reached PostgreSQL would panic.
func TestBodyThatIsNotJSONHasTheFingerprintOfItsVector(t *testing.T) {
	text, err := os.ReadFile("../../tests/vectors/fingerprint.json")
	if err != nil {
		t.Fatal(err)
	}
	var vectors []struct{ Name, Method, Path, Body, SHA256 string }
	if err := json.Unmarshal(text, &vectors); err != nil {
		t.Fatal(err)
	}
	tested := 0
	for _, vector := range vectors {
		body, _ := hex.DecodeString(vector.Body)
		if json.Valid(body) {
			continue
		}
		r := httptest.NewRequest(vector.Method, "/", bytes.NewReader(body))
		r.RequestURI = vector.Path
		got, err := fingerprintOf(r, &requestBody{}, DefaultBodyLimit, &store{})
		if got != vector.SHA256 {
			t.Errorf("%s: got %s, %v", vector.Name, got, err)
		}
		tested++
	}
	if tested == 0 {
		t.Error("no vector was tested")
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
