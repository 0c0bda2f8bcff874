// The format of keyed fingerprints and sealed responses, which all of our libraries share. It
// protects against somebody who can read the database or PostgreSQL's log, but lacks the secret.
//
//	label         FF 49 4B 53, and 4 bytes that identify the secret
//	fingerprint   label, and 24 bytes derived from the secret, the owner and the request's hash
//	sealed value  label, nonce (12 bytes), AES-256-GCM of the plaintext, tag (16 bytes)
//	plaintext     'p' or 'z', the headers as a line of JSON, and the body, deflated after 'z'
//
// Stored rows depend on every byte of this. A different format needs another salt.

package idempotency

import (
	"bytes"
	"compress/flate"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"strconv"
	"strings"
	"sync"
)

const (
	salt      = "pg_idempotency 1"
	marker    = "\xffIKS" // not UTF-8, so PostgreSQL keeps the bytes of such a body
	labelSize = 8
	keySize   = 32

	shortestSecret    = 32
	shortestToDeflate = 512

	plainBody, deflatedBody = 'p', 'z'

	howToSetSecret = "Set IDEMPOTENCY_SECRET or Options.Secret to the same lasting value in " +
		"every process. Make one with: openssl rand -hex 32"
)

// A secret keys fingerprints and seals responses. Goroutines can share it.
type secret struct {
	rootKey []byte // HKDF's pseudorandom key, from which derive makes all others
	label   string // tells secrets apart without revealing them
}

// A row has the parts from which the key of one stored row is derived. So a value that is copied to
// another row cannot be unsealed, and random nonces stay far from the limit of GCM.
type row []string

func rowOfResponse(owner, fingerprint string) row { return row{"response", owner, fingerprint} }

// A headerLine has a name in lower case, and a value with any bytes.
type headerLine struct{ name, value string }

// secretsIn reads a list of secrets that are separated by commas.
func secretsIn(list string) ([]*secret, error) {
	var secrets []*secret
	for entry := range strings.SplitSeq(list, ",") {
		text := strings.Trim(entry, " \t\n\v\f\r")
		if text == "" {
			continue
		}
		if len(text) < shortestSecret {
			return nil, errors.New("a secret has fewer than 32 bytes. " + howToSetSecret)
		}
		secrets = append(secrets, newSecret(text))
	}
	return secrets, nil
}

func newSecret(text string) *secret {
	s := &secret{rootKey: mustSucceed(hkdf.Extract(sha256.New, []byte(text), []byte(salt)))}
	s.label = marker + string(s.derive("id")[:labelSize-len(marker)])
	return s
}

// labelOf returns the label of a sealed value or a keyed fingerprint, and "" for any other bytes.
func labelOf(value []byte) string {
	if !bytes.HasPrefix(value, []byte(marker)) {
		return ""
	}
	return string(value[:min(labelSize, len(value))])
}

func (s *secret) derive(parts ...string) []byte {
	return mustSucceed(hkdf.Expand(sha256.New, s.rootKey, strings.Join(parts, "\x00"), keySize))
}

// fingerprint turns the plain hash of a request into its keyed fingerprint. Both are hexadecimal.
func (s *secret) fingerprint(owner, hash string) string {
	keyed := s.derive("fingerprint", owner, hash)[:keySize-labelSize]
	return hex.EncodeToString(append([]byte(s.label), keyed...))
}

func (s *secret) cipherOf(r row) cipher.AEAD {
	return mustSucceed(cipher.NewGCMWithRandomNonce(mustSucceed(aes.NewCipher(s.derive(r...)))))
}

// associatedData authenticates the status, which stays readable in the row.
func (s *secret) associatedData(status int) []byte {
	return []byte(s.label + strconv.Itoa(status))
}

func (s *secret) seal(r row, status int, headers []headerLine, body []byte) []byte {
	plaintext := plaintextOf(headers, body)
	return s.cipherOf(r).Seal([]byte(s.label), nil, plaintext, s.associatedData(status))
}

// unseal fails if the value or its status was changed, or belongs to another row or secret.
func (s *secret) unseal(r row, status int, sealed []byte) ([]headerLine, []byte, error) {
	encrypted, hasLabel := bytes.CutPrefix(sealed, []byte(s.label))
	if !hasLabel {
		return nil, nil, errors.New("the value has another label")
	}
	plaintext, err := s.cipherOf(r).Open(nil, nil, encrypted, s.associatedData(status))
	if err != nil {
		return nil, nil, err
	}
	return readPlaintext(plaintext)
}

// plaintextOf never deflates the headers. Otherwise the size of a row could reveal a token in a
// header to somebody who can put guesses into the body.
func plaintextOf(headers []headerLine, body []byte) []byte {
	kind := byte(plainBody)
	if len(body) >= shortestToDeflate {
		if deflated := deflate(body); len(deflated) < len(body) {
			kind, body = deflatedBody, deflated
		}
	}
	pairs := make([][2]string, len(headers))
	for i, header := range headers {
		pairs[i] = [2]string{characterPerByte(header.name), characterPerByte(header.value)}
	}
	return append([]byte(string(kind)+asJSON(pairs)+"\n"), body...)
}

func readPlaintext(plaintext []byte) (headers []headerLine, body []byte, err error) {
	line, body, hasLine := bytes.Cut(plaintext, []byte("\n"))
	if !hasLine || len(line) == 0 || line[0] != plainBody && line[0] != deflatedBody {
		return nil, nil, errors.New("the plaintext has an unknown format")
	}
	var pairs [][2]string
	if err := json.Unmarshal(line[1:], &pairs); err != nil {
		return nil, nil, err
	}
	for _, pair := range pairs {
		headers = append(headers, headerLine{bytePerCharacter(pair[0]), bytePerCharacter(pair[1])})
	}
	if line[0] == deflatedBody {
		body, err = io.ReadAll(flate.NewReader(bytes.NewReader(body)))
	}
	return headers, body, err
}

// A flate.Writer is far larger than a usual response, so we reuse them.
var deflaters = sync.Pool{
	New: func() any { return mustSucceed(flate.NewWriter(nil, flate.BestSpeed)) },
}

func deflate(body []byte) []byte {
	var deflated bytes.Buffer
	writer := deflaters.Get().(*flate.Writer)
	defer deflaters.Put(writer)
	writer.Reset(&deflated)
	_, _ = writer.Write(body) // writing to a buffer cannot fail
	_ = writer.Close()
	return deflated.Bytes()
}

// characterPerByte lets a header that is not UTF-8 get through JSON.
func characterPerByte(value string) string {
	var text strings.Builder
	for _, b := range []byte(value) {
		text.WriteRune(rune(b))
	}
	return text.String()
}

func bytePerCharacter(text string) string {
	var value strings.Builder
	for _, character := range text {
		value.WriteByte(byte(character))
	}
	return value.String()
}

// mustSucceed is for functions that refuse only a wrong size or level, and ours are constants.
func mustSucceed[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
