// Idempotency-Key for an existing net/http application, with pgx or lib/pq in database/sql. Copy
// this file. docs/languages.md says how to wire it in.
package main

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"mime"
	"net/http"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"time"
)

const maxKeyedBody = 1 << 20 // in bytes

// AtMostOnce marks a key as used before its handler runs, so it need not see the handler's writes.
// A retry gets the stored response, or a 409 outcome_unknown after a 5xx, a panic or a crash.
type AtMostOnce struct {
	DB        *sql.DB                    // a small pool that no handler uses
	User      func(*http.Request) string // the id of the authenticated user, or ""
	HasSecret func(*http.Request) bool   // optional: whether the response must not be stored
}

// Wrap is the middleware. It goes after your authentication, and before code that reads the body.
func (a AtMostOnce) Wrap(handler http.Handler) http.Handler {
	isSafe := map[string]bool{"GET": true, "HEAD": true, "OPTIONS": true, "TRACE": true}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isSafe[r.Method] || r.Header.Get("Idempotency-Key") == "" {
			handler.ServeHTTP(w, r)
		} else if user := a.User(r); user == "" {
			logKeyed(r, "the request has a key but no user, so it is not protected")
			handler.ServeHTTP(w, r)
		} else if reply := a.serve(w, r, user, handler); reply.status != 0 {
			reply.send(w, r)
		}
	})
}

// serve returns the response to send. It has no status if the handler has written nothing.
func (a AtMostOnce) serve(w http.ResponseWriter, r *http.Request, user string,
	handler http.Handler) keyReply {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxKeyedBody))
	if errors.As(err, new(*http.MaxBytesError)) {
		return keyProblem(413, "content_too_large", "The body of the request is too long.")
	} else if err != nil {
		return keyProblem(400, "bad_request", "The body of the request is incomplete.")
	} else if len(body) == 0 && (r.ContentLength > 0 || len(r.PostForm) > 0) {
		logKeyed(r, "earlier code has read the body; move that code behind AtMostOnce")
		return keyProblem(500, "internal_error", "The request could not be processed.")
	}
	r = r.WithContext(withoutCancel{r.Context()})
	r.Body = io.NopCloser(bytes.NewReader(body))

	opened, err := a.open(r, user, body)
	if err == nil && opened.next == "run" {
		claim := &keyClaim{json: opened.claim, ids: opened.ids, user: user}
		if err = a.mark(r, claim); err == nil {
			return a.run(w, r, claim, handler)
		}
	}
	if a.logMissingGrant(r, err) {
		return keyProblem(500, "internal_error", "The request could not be processed.")
	} else if err != nil {
		logKeyed(r, err)
		w.Header().Set("Retry-After", "1")
		return keyProblem(503, "service_unavailable", "The server is busy. Retry later.")
	}
	return opened
}

// open claims the key, and waits for three seconds if another request is using it.
func (a AtMostOnce) open(r *http.Request, user string, body []byte) (reply keyReply, err error) {
	_, media, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if err == nil && media["boundary"] != "" { // the retry of an upload has a new boundary
		body = bytes.ReplaceAll(body, []byte("--"+media["boundary"]), []byte("--"))
	}
	// Only this statement has the body. It never waits, so it stays out of the log of slow ones.
	var fingerprint, attempt string
	err = tryUpTo(4, func() error {
		return a.DB.QueryRow(`
			SELECT encode(coalesce(sha256(f || convert_to(query, 'UTF8')), f), 'hex'),
				gen_random_uuid()
			FROM idempotency_fingerprint($1, split_part($2, '?', 1), coalesce($3::bytea, '')) AS f,
				substring($2, '[?](.+)') AS query`,
			r.Method, strings.ToValidUTF8(r.RequestURI, "_"), body).Scan(&fingerprint, &attempt)
	})
	if err != nil {
		return reply, err
	}

	request := map[string]any{
		"user": user, "key": strings.Join(r.Header.Values("Idempotency-Key"), ","),
		"action": r.Method + " " + r.URL.EscapedPath(), "fingerprint": fingerprint,
		"attempt": attempt, "key_format": "text",
	}
	err = tryUpTo(30, func() error {
		reply, err = a.call("idempotency_open($1)", request)
		if err == nil && reply.next != "run" && reply.next != "send" {
			return fmt.Errorf("idempotency_open still says %s", reply.next)
		}
		return err
	})
	if reply.next == "wait" { // its response is the 409 request_in_progress
		return reply, nil
	}
	return reply, err
}

// mark commits that the request may have had an effect. The handler must not run if that fails.
func (a AtMostOnce) mark(r *http.Request, claim *keyClaim) error {
	err := tryUpTo(4, func() error {
		_, err := a.DB.Exec(`SELECT idempotency_mark(principal_id, key, attempt, true)
			FROM json_to_record($1) AS claim (principal_id uuid, key uuid, attempt uuid)`,
			claim.json)
		return err
	})
	if err != nil { // "temporary" frees the key, even if the mark has committed after all
		a.close(r, claim, map[string]any{"status": 503, "temporary": true}, nil)
	}
	return err
}

// run holds the handler's response back until it is stored. A panic closes the key, and goes on.
func (a AtMostOnce) run(w http.ResponseWriter, r *http.Request, claim *keyClaim,
	handler http.Handler) keyReply {
	earlier, held := w.Header().Clone(), &heldResponse{ResponseWriter: w}
	hasReturned := false
	defer func() {
		if !hasReturned {
			claim.logUnknownOutcome(r)
			a.close(r, claim, map[string]any{"status": 500, "marked": true}, nil)
			held.isReleased = true
			if held.status >= 400 { // Echo would not respond again, so the client would get a 200
				keyReply{status: held.status, body: held.body.Bytes()}.send(w, r)
			}
		}
	}()
	hasSecret := a.HasSecret != nil && a.HasSecret(r)
	handler.ServeHTTP(held, r)
	hasReturned = true

	headers, body := headersToStore(w.Header(), earlier), held.body.Bytes()
	if hasSecret {
		headers, body = nil, nil
	}
	response := map[string]any{"status": held.status, "headers": headers, "secret": hasSecret}
	if held.status == 0 { // net/http will send a 200, unless a framework sends an error first
		logKeyed(r, "the handler wrote no response, so retries get outcome_unknown; "+
			"call WriteHeader, and let your framework write its errors behind AtMostOnce")
		response = map[string]any{"status": 500}
	}
	if held.status == 0 || held.status >= 500 {
		claim.logUnknownOutcome(r)
	}
	response["marked"] = true
	reply := a.close(r, claim, response, body)
	if reply.next == "stored" && !hasSecret {
		logDroppedCookie(r, w.Header(), earlier)
	}
	if reply.next == "watch" && held.status < 500 { // a crash can lose the handler's writes too
		logKeyed(r, "the key has lost its mark, so the client gets a 409")
		if reply.status == 0 {
			reply = keyProblem(409, "outcome_unknown", "Check whether the request took effect.")
		}
		restoreHeaders(w.Header(), earlier)
		return reply
	}
	reply.status, held.isReleased = held.status, held.status == 0
	if reply.body == nil {
		reply.body = held.body.Bytes()
	}
	return reply
}

func restoreHeaders(all, earlier http.Header) {
	for name := range all {
		delete(all, name)
	}
	for name, values := range earlier {
		all[name] = values
	}
}

// headersToStore leaves out cookies, and what earlier middleware sets anew for each request.
// JSON will turn bytes that are not UTF-8 into U+FFFD.
func headersToStore(all, earlier http.Header) http.Header {
	headers := http.Header{"Content-Type": {all.Get("Content-Type")}}
	for name, values := range all {
		isNew := len(values) > 0 && !reflect.DeepEqual(values, earlier[name])
		if isNew && !strings.EqualFold(name, "Set-Cookie") {
			headers[name] = values
		}
	}
	return headers
}

// close ends the attempt. If PostgreSQL is gone, it returns an empty reply and keeps trying.
func (a AtMostOnce) close(r *http.Request, claim *keyClaim, response map[string]any,
	body []byte) keyReply {
	const function = "idempotency_close($2, $1, $3)"
	var reply keyReply
	try := func() (err error) {
		reply, err = a.call(function, response, claim.json, body)
		if sqlStateOf(err) == "22023" && response["marked"] != nil {
			delete(response, "marked") // a database before version 1.7 does not know it
			reply, err = a.call(function, response, claim.json, body)
		}
		if reply.next == "watch" && response["temporary"] == nil {
			claim.logUnknownOutcome(r)
		}
		return err
	}
	if tryUpTo(4, try) == nil {
		return reply
	}
	go func() {
		if err := tryUpTo(600, try); err != nil {
			logKeyed(r, fmt.Errorf("the response was not stored: %w", err))
			a.logMissingGrant(r, err)
			claim.logUnknownOutcome(r)
		}
	}()
	return keyReply{}
}

// call commits idempotency_open or idempotency_close, with the facts as JSON in $1.
func (a AtMostOnce) call(function string, facts any, others ...any) (reply keyReply, err error) {
	encoded, err := json.Marshal(facts)
	if err != nil {
		return reply, err
	}
	var headers []byte
	err = a.DB.QueryRow(`
		SELECT next, coalesce(claim, '{}'), coalesce(status, 0), coalesce(headers, '{}'), body,
			concat('principal_id ', claim->>'principal_id', ', key ', claim->>'key')
		FROM `+function, append([]any{string(encoded)}, others...)...).
		Scan(&reply.next, &reply.claim, &reply.status, &headers, &reply.body, &reply.ids)
	if err == nil {
		err = json.Unmarshal(headers, &reply.headers)
	}
	return reply, err
}

// tryUpTo repeats after any error, because each of our statements is safe to repeat.
func tryUpTo(times int, try func() error) error {
	err := try()
	for ; err != nil && times > 1; times-- {
		time.Sleep(100 * time.Millisecond)
		err = try()
	}
	return err
}

func sqlStateOf(err error) string {
	var cause interface{ SQLState() string }
	if errors.As(err, &cause) {
		return cause.SQLState()
	}
	return ""
}

// keyReply is a row of idempotency_open or idempotency_close, or a problem of our own.
type keyReply struct {
	next, claim, ids string
	status           int
	headers          map[string]string
	body             []byte
}

func (reply keyReply) send(w http.ResponseWriter, r *http.Request) {
	for name, value := range reply.headers {
		if value != "" {
			w.Header().Set(name, value)
		}
	}
	w.Header().Del("Content-Length") // PostgreSQL can respell JSON
	w.WriteHeader(reply.status)
	if _, err := w.Write(reply.body); err != nil && len(reply.body) > 0 {
		logKeyed(r, err)
	}
}

func keyProblem(status int, code, detail string) keyReply {
	body := fmt.Sprintf(`{"type":"about:blank","title":%q,"status":%d,"detail":%q,"code":%q}`,
		http.StatusText(status), status, detail, code)
	headers := map[string]string{"Content-Type": "application/problem+json"}
	return keyReply{status: status, headers: headers, body: []byte(body)}
}

func logKeyed(r *http.Request, event any) {
	log.Printf("idempotency: %s %s: %v", r.Method, r.URL.EscapedPath(), event)
}

// keyClaim is the claim of idempotency_open, with the ids that let an operator find its key.
type keyClaim struct {
	json, ids, user string
	logged          sync.Once
}

func (claim *keyClaim) logUnknownOutcome(r *http.Request) {
	claim.logged.Do(func() {
		logKeyed(r, fmt.Sprintf("the request failed after it may have written, so it has an "+
			"unknown outcome. Retries are refused until you release or resolve it: %s, user %.200q",
			claim.ids, claim.user))
	})
}

// logMissingGrant reports whether one of our statements has failed for lack of a privilege. The
// search path skips a schema that the role may not use, so the functions then seem to be missing.
func (a AtMostOnce) logMissingGrant(r *http.Request, err error) bool {
	// Without set_config, a session of PostgreSQL 15 keeps skipping the schema after the GRANT.
	const query = `SELECT (SELECT DISTINCT quote_ident(current_user) FROM pg_proc
			WHERE proname = 'idempotency_open'
			AND ($1::text = '42501' OR NOT has_schema_privilege(pronamespace, 'USAGE')))
		FROM set_config('search_path', current_setting('search_path'), true)`
	var role string
	state := sqlStateOf(err)
	if state != "42501" && state != "42883" || a.DB.QueryRow(query, state).Scan(&role) != nil {
		return false
	}
	logKeyed(r, fmt.Sprintf("The role %s may not use pg_idempotency (%v). Run as an "+
		"administrator: GRANT idempotency_app TO %[1]s; If that role was created after the "+
		"installation, install again, which grants its privileges.", role, err))
	return true
}

var (
	idInKeyedPath    = regexp.MustCompile(`/(\d[^/]*|[\da-fA-F-]{16,})`)
	cookieName       = regexp.MustCompile(`^(?:([^=;]*)=)?`)
	cookieRoutes     = map[string]bool{} // the routes that logDroppedCookie has named
	cookieRoutesLock sync.Mutex
)

// logDroppedCookie warns once per route. Earlier middleware sets its cookies for a replay too.
func logDroppedCookie(r *http.Request, all, earlier http.Header) {
	cookies, others := all.Values("Set-Cookie"), len(earlier.Values("Set-Cookie"))
	if len(cookies) <= others {
		return
	}
	route := r.Method + idInKeyedPath.ReplaceAllString(r.URL.Path, "/:id")
	cookieRoutesLock.Lock()
	defer cookieRoutesLock.Unlock()
	if !cookieRoutes[route] && len(cookieRoutes) < 1000 { // a client can invent paths
		cookieRoutes[route] = true
		logKeyed(r, fmt.Sprintf("the handler set a cookie, and a replay lacks the cookie %.200q",
			cookieName.FindStringSubmatch(cookies[others])[1]))
	}
}

// heldResponse has the headers of the real response, and sends nothing until it is released. Echo
// keeps it after the middleware has returned, and writes the response of an error to it.
type heldResponse struct {
	http.ResponseWriter
	status     int
	body       bytes.Buffer
	isReleased bool
}

func (h *heldResponse) WriteHeader(status int) {
	if h.isReleased {
		h.ResponseWriter.WriteHeader(status)
	} else if h.status == 0 && status >= 200 {
		h.status = status
	}
}

func (h *heldResponse) Write(data []byte) (int, error) {
	if h.isReleased {
		return h.ResponseWriter.Write(data)
	}
	h.WriteHeader(http.StatusOK)
	return h.body.Write(data)
}

func (h *heldResponse) Flush() {}

// withoutCancel keeps a hang-up from the handler. Since Go 1.21, context.WithoutCancel does that.
type withoutCancel struct{ context.Context }

func (withoutCancel) Deadline() (time.Time, bool) { return time.Time{}, false }
func (withoutCancel) Done() <-chan struct{}       { return nil }
func (withoutCancel) Err() error                  { return nil }
