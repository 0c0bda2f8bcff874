// The user and the tenant to whom a key belongs.

package idempotency

import (
	"errors"
	"fmt"
	"net/http"
	"unicode/utf8"
)

// emptyTenant stands for an empty id, which PostgreSQL refuses. The packages for Node and Python
// send the same value: the idempotency_key of "user" and an empty string.
const emptyTenant = "8857d89a-4c67-8833-8231-d186f68b3e63"

// sender has the members of an opening from which PostgreSQL derives the principal.
type sender struct {
	User   string `json:"user"`
	Tenant string `json:"tenant,omitempty"`
}

func (once *AtMostOnce) senderOf(r *http.Request, user string) (sender, error) {
	tenant := once.tenantOf(r)
	if !utf8.ValidString(user) || !utf8.ValidString(tenant) { // JSON would merge different ids
		return sender{}, errors.New("the id of the user or the tenant is not UTF-8")
	}
	return sender{User: user, Tenant: tenant}, nil
}

func (once *AtMostOnce) tenantOf(r *http.Request) string {
	if once.options.Tenant == nil {
		return ""
	}
	id, hasTenant := once.options.Tenant(r)
	switch {
	case !hasTenant:
		return ""
	case id == "":
		return emptyTenant
	}
	return id
}

// principal returns the UUID that idempotency_open derives from the sender.
func (s sender) principal() string {
	user, isUUID := canonicalUUID(s.User)
	if !isUUID {
		user = s.User
	}
	switch {
	case s.Tenant != "":
		return deriveKey("user", s.Tenant, user)
	case isUUID:
		return user
	}
	return deriveKey("user", user)
}

// describe names the sender in the log.
func (s sender) describe() string {
	if s.Tenant == "" {
		return fmt.Sprintf("user %.200q", s.User)
	}
	return fmt.Sprintf("user %.200q, tenant %.200q", s.User, s.Tenant)
}
