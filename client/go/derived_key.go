// The keys that a handler derives from the key of its request.

package idempotency

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"uuid"
)

// DerivedKey returns a UUID to pass to a payment provider, or to save in a row. It is the same in
// every retry of the request, and differs between users and between purposes, such as "charge" and
// "refund". In SQL, it is idempotency_key(principal_id::text, key::text, purpose).
//
// A row that contains this key lets you match an unknown outcome to its payment.
//
// Call it inside of [AtMostOnce.Wrap] or after [AtMostOnce.Claim]. If the request is not protected,
// because it has no key or no user or is excluded, each call returns a new random UUID.
func DerivedKey(r *http.Request, purpose string) string {
	if exchange := exchangeOf(r); exchange != nil {
		if held := exchange.heldClaim(); held != nil {
			return deriveKey(held.principalID(), held.key(), purpose)
		}
	}
	return randomUUID()
}

// deriveKey is the same as idempotency_key in SQL.
func deriveKey(parts ...string) string {
	hash := sha256.New()
	for _, part := range parts {
		fmt.Fprintf(hash, "%d:%s", len(part), part)
	}
	id := uuid.UUID(hash.Sum(nil))
	id[6] = id[6]&0x0f | 0x80 // version 8
	id[8] = id[8]&0x3f | 0x80 // the variant of RFC 9562
	return id.String()
}

// canonicalUUID returns a UUID in lower case. Like idempotency_open, it accepts only the form with
// hyphens and without braces.
func canonicalUUID(text string) (canonical string, isUUID bool) {
	id, err := uuid.Parse(text)
	if err != nil {
		return "", false
	}
	if canonical = id.String(); !strings.EqualFold(canonical, text) {
		return "", false
	}
	return canonical, true
}

func randomUUID() string {
	return uuid.NewV4().String()
}
