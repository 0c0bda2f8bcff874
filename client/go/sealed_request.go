// How one request uses the secrets: which one it takes, and what PostgreSQL gets in place of its
// response.

package idempotency

import (
	"encoding/hex"
	"fmt"
	"net/http"
	"regexp"
	"strings"
)

const (
	// The second adoption is for a key that another process has replaced between our calls.
	mostAdoptions = 2

	longestJSONToRead = 1 << 20
)

// A sealedRequest has the secret and the fingerprint of one request, which all its tries share.
type sealedRequest struct {
	secrets []*secret
	report  reporter
	owner   string // the principal's UUID
	hash    fingerprint

	secret *secret // seals the response
	sent   string  // the fingerprint that idempotency_open gets
}

func newSealedRequest(
	secrets []*secret, report reporter, owner string, hash fingerprint,
) *sealedRequest {
	s := &sealedRequest{secrets: secrets, report: report, owner: owner, hash: hash}
	s.use(secrets[0])
	return s
}

func (s *sealedRequest) use(chosen *secret) {
	s.secret, s.sent = chosen, chosen.fingerprint(s.owner, s.hash.current)
}

// find returns nil, and logs what to do, if this process lacks the secret.
func (s *sealedRequest) find(label string) *secret {
	for _, candidate := range s.secrets {
		if candidate.label == label {
			return candidate
		}
	}
	s.logUnreadable(fmt.Sprintf("This process lacks the secret with the label %x. "+
		"Add it, after a comma, to IDEMPOTENCY_SECRET or Options.Secret", label))
	return nil
}

func (s *sealedRequest) logUnreadable(explanation string) {
	s.report.logError("a retry got a 409 outcome_unknown, because the row of its key cannot be " +
		"opened. " + explanation)
}

// open passes the request with its fingerprint to call, which has to run idempotency_open. If the
// key belongs to another of our secrets, it calls again under that secret. A replay is unsealed.
func (s *sealedRequest) open(request opening, call func(opening) (reply, error)) (reply, error) {
	request.Sealed = true
	for adoptions := 0; ; adoptions++ {
		request.Fingerprint = s.sent
		opened, err := call(request)
		switch {
		case err != nil || opened.next != "send":
			return opened, err
		case opened.storedFingerprint == "":
			return s.unseal(opened), nil
		case adoptions == mostAdoptions || !s.adopt(opened.storedFingerprint):
			return opened, nil
		}
	}
}

// adopt continues under the secret of the key's stored fingerprint, because PostgreSQL cannot
// compare the fingerprints of different secrets. If the stored fingerprint is a plain hash, we send
// a plain hash too, but still seal. The result is false if we lack the secret.
func (s *sealedRequest) adopt(stored string) bool {
	storedBytes, _ := hex.DecodeString(stored) // PostgreSQL has encoded it
	label := labelOf(storedBytes)
	if label == "" {
		s.secret, s.sent = s.secrets[0], s.hash.closestTo(stored)
		return true
	}
	adopted := s.find(label)
	if adopted != nil {
		s.use(adopted)
	}
	return adopted != nil
}

// unseal restores the handler's response. It leaves refusals, plain rows and the responses that an
// operator has settled as they are.
func (s *sealedRequest) unseal(sent reply) reply {
	label := labelOf(sent.body)
	if label == "" {
		if !sent.isReplay() && textMember(sent.body, "reason") == otherSecretReason {
			s.logUnreadable("It was changed, so that it has no sealed response")
		}
		return sent
	}
	found := s.find(label)
	if found == nil {
		return otherSecret(sent.errorURL)
	}
	headers, body, err := found.unseal(rowOfResponse(s.owner, s.sent), sent.status, sent.body)
	if err != nil {
		s.logUnreadable("It was changed, or was copied from another key")
		return otherSecret(sent.errorURL)
	}
	sent.headers, sent.body = headersToReplay(headers, sent.isReplay()), body
	return sent
}

// seal puts the sealed response into the ending, beside the few facts that PostgreSQL needs.
func (s *sealedRequest) seal(end ending, headers http.Header, body []byte) ending {
	end.Headers = standInHeaders(end.Status, headers, s.report.action)
	contentType := headers.Get("Content-Type")
	mayBeJSON := contentType == "" || strings.Contains(contentType, "json")
	if mayBeJSON && len(body) <= longestJSONToRead {
		if end.Status == http.StatusConflict && textMember(body, "code") == "request_in_progress" {
			// The handler passes on another service's refusal, which PostgreSQL must not store.
			end.body = []byte(`{"code":"request_in_progress"}`)
			return end
		}
		end.ResourceID, _ = canonicalUUID(textMember(body, "id"))
	}

	lines := headersToSeal(headers)
	if _, isSet := headers["Cache-Control"]; !isSet {
		end.addedHeaders = map[string]string{"Cache-Control": "no-store"}
		lines = append(lines, headerLine{"cache-control", "no-store"})
	}
	end.Size = len(body)
	end.body = s.secret.seal(rowOfResponse(s.owner, s.sent), end.Status, lines, body)
	return end
}

var (
	typeOfPage      = regexp.MustCompile(`^(text/html|application/xhtml)`)
	pathBeforeQuery = regexp.MustCompile(`^(?:[a-z]+://[^/?]*)?([^?]*)\?`)
)

// standInHeaders has only constants, because any header can contain a token. They tell PostgreSQL
// whether the response is an HTML page or a redirect, and whether that only changes the query.
func standInHeaders(status int, headers http.Header, action string) http.Header {
	standIns := http.Header{"Content-Type": {""}} // without a type, PostgreSQL would assume JSON
	if typeOfPage.MatchString(headers.Get("Content-Type")) {
		standIns.Set("Content-Type", "text/html")
	}
	if _, hasLocation := headers["Location"]; hasLocation && status/100 == 3 {
		standIns.Set("Location", "/")
		_, pathOfAction, _ := strings.Cut(action, " ")
		found := pathBeforeQuery.FindStringSubmatch(headers.Get("Location"))
		if found != nil && (found[1] == "" || found[1] == pathOfAction) {
			standIns.Set("Location", "?")
		}
	}
	return standIns
}
