package idempotency

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
)

var firstSecret, secondSecret = strings.Repeat("1", 32), strings.Repeat("2", 32)

// vectorsIn returns one list of a file in tests/vectors.
func vectorsIn[T any](t *testing.T, file, list string) (vectors []T) {
	t.Helper()
	var lists map[string]json.RawMessage
	text := mustSucceed(os.ReadFile("../../tests/vectors/" + file))
	if json.Unmarshal(text, &lists) != nil || json.Unmarshal(lists[list], &vectors) != nil ||
		len(vectors) == 0 {
		t.Fatalf("%s has no list %s", file, list)
	}
	return vectors
}

type rowVector struct {
	Name, Secret, Owner, Hash, Keyed, Fingerprint, Step, Body, Sealed string

	Status  int
	Headers [][2]string
}

func (v rowVector) row() row {
	if v.Step != "" {
		return row{"step", v.Owner, v.Fingerprint, v.Step}
	}
	return rowOfResponse(v.Owner, v.Fingerprint)
}

func TestEachRowVectorIsUnsealedAndSealedAgain(t *testing.T) {
	for _, v := range vectorsIn[rowVector](t, "sealing.json", "rows") {
		s := newSecret(v.Secret)
		if got := s.fingerprint(v.Owner, v.Hash); got != v.Keyed {
			t.Errorf("%s: got the fingerprint %s", v.Name, got)
		}
		var want []headerLine
		for _, pair := range v.Headers {
			want = append(want, headerLine{pair[0], bytePerCharacter(pair[1])})
		}
		// Go chooses the nonce, so our own value is checked by its round trip.
		ours := s.seal(v.row(), v.Status, want, []byte(v.Body))
		for _, sealed := range [][]byte{mustSucceed(hex.DecodeString(v.Sealed)), ours} {
			headers, body, err := s.unseal(v.row(), v.Status, sealed)
			if err != nil || !slices.Equal(headers, want) || string(body) != v.Body {
				t.Errorf("%s: got %q, %q, %v", v.Name, headers, body, err)
			}
		}
	}
}

func TestChangedOrCopiedValueIsNotUnsealed(t *testing.T) {
	v := vectorsIn[rowVector](t, "sealing.json", "rows")[0]
	s, sealed := newSecret(v.Secret), mustSucceed(hex.DecodeString(v.Sealed))
	refuses := func(what string, r row, status int, value []byte) {
		if _, _, err := s.unseal(r, status, value); err == nil {
			t.Errorf("%s was accepted", what)
		}
	}
	for at := range sealed {
		changed := bytes.Clone(sealed)
		changed[at] ^= 1
		refuses(fmt.Sprint("a change at ", at), v.row(), v.Status, changed)
		refuses(fmt.Sprint("an end at ", at), v.row(), v.Status, sealed[:at])
	}
	refuses("another status", v.row(), 200, sealed)
	refuses("another owner", rowOfResponse(randomUUID(), v.Fingerprint), v.Status, sealed)
}

func TestBodyIsDeflatedFrom512BytesIfThatIsShorter(t *testing.T) {
	noise := make([]byte, 2000)
	rand.Read(noise)
	for body, want := range map[string]string{
		strings.Repeat("a", 511): "p[]\n",
		strings.Repeat("a", 512): "z[]\n",
		string(noise):            "p[]\n",
	} {
		if got := string(plaintextOf(nil, []byte(body))[:4]); got != want {
			t.Errorf("%d bytes: got %q", len(body), got)
		}
	}
}

func TestEachListOfSecretsIsReadAsItsVectorSays(t *testing.T) {
	type vector struct {
		Text    string
		Secrets []string
	}
	hasText := func(s *secret, text string) bool { return s.label == newSecret(text).label }
	for _, v := range vectorsIn[vector](t, "sealing.json", "secrets") {
		got, err := secretsIn(v.Text)
		if (err != nil) != (v.Secrets == nil) || !slices.EqualFunc(got, v.Secrets, hasText) {
			t.Errorf("%q: got %d secrets, %v", v.Text, len(got), err)
		}
	}
}

func TestEachHeaderHasTheStandInOfItsVector(t *testing.T) {
	type vector struct {
		Action, Value string
		StandIn       string `json:"stand_in"`
	}
	headerOfList := map[string]string{"content_types": "Content-Type", "locations": "Location"}
	for list, name := range headerOfList {
		for _, v := range vectorsIn[vector](t, "sealing.json", list) {
			got := standInHeaders(307, http.Header{name: {v.Value}}, v.Action)[name]
			if !slices.Equal(got, []string{v.StandIn}) {
				t.Errorf("%+v: got %q", v, got)
			}
		}
	}
}

func TestOnlyTheKeptHeadersOfTheVectorsAreSealed(t *testing.T) {
	for list, want := range map[string]int{"omitted_headers": 0, "kept_headers": 1} {
		for _, name := range vectorsIn[string](t, "sealing.json", list) {
			got := headersToSeal(http.Header{http.CanonicalHeaderKey(name): {"1"}})
			if len(got) != want {
				t.Errorf("%s: got %q", name, got)
			}
		}
	}
}

func TestEachUserHasThePrincipalOfItsVector(t *testing.T) {
	type vector struct {
		Name, ID, Principal string
		Tenant              *string
	}
	for _, v := range vectorsIn[vector](t, "keys.json", "users") {
		from := sender{User: v.ID}
		if v.Tenant != nil {
			from.Tenant = *v.Tenant
		}
		if got := from.principal(); got != v.Principal {
			t.Errorf("%s: got %s, want %s", v.Name, got, v.Principal)
		}
	}
}

func TestNewPanicsWithoutALongSecret(t *testing.T) {
	variableOfOption := map[string]string{"": "", " , ": "hunter2", "hunter2": firstSecret}
	for option, variable := range variableOfOption {
		t.Setenv("IDEMPOTENCY_SECRET", variable)
		func() {
			defer func() {
				said := fmt.Sprint(recover())
				if !strings.Contains(said, howToSetSecret) || strings.Contains(said, "hunter2") {
					t.Errorf("the option %q and the variable %q: got %s", option, variable, said)
				}
			}()
			New(nil, Options{Secret: option})
		}()
	}
}

func TestOptionComesBeforeTheVariable(t *testing.T) {
	t.Setenv("IDEMPOTENCY_SECRET", secondSecret)
	for option, want := range map[string]string{firstSecret: firstSecret, "": secondSecret} {
		got := New(nil, Options{Secret: option}).secrets
		if !reflect.DeepEqual(got, []*secret{newSecret(want)}) {
			t.Errorf("the option %q gave other secrets", option)
		}
	}
}

func TestPrintedOptionsHideTheSecret(t *testing.T) {
	options := Options{Secret: firstSecret, BodyLimit: 4711}
	for _, value := range []any{options, &options, New(nil, options)} {
		got := fmt.Sprintf("%[1]v %+[1]v %#[1]v", value)
		if strings.Contains(got, firstSecret) || !strings.Contains(got, "4711") {
			t.Errorf("got %s", got)
		}
	}
}
