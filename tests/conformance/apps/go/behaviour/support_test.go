// Package behaviour tests what is special to client/go. check.sh starts PostgreSQL, whose database
// shop has our functions in a schema outside of the search path.
package behaviour

import (
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"

	"pg-idempotency/idempotency"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func expect[T any](t *testing.T, subject string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %.300v, want %.300v", subject, fmt.Sprint(got), fmt.Sprint(want))
	}
}

// lines collects the log or the events, which several goroutines write.
type lines struct {
	lock sync.Mutex
	all  []string
}

func (l *lines) Write(line []byte) (int, error) {
	l.lock.Lock()
	defer l.lock.Unlock()
	l.all = append(l.all, string(line))
	return len(line), nil
}

func (l *lines) with(text string) []string {
	l.lock.Lock()
	defer l.lock.Unlock()
	lacksText := func(line string) bool { return !strings.Contains(line, text) }
	return slices.DeleteFunc(slices.Clone(l.all), lacksText)
}

// A shop is an application with the middleware, and a client that has one key.
type shop struct {
	*testing.T
	once        *idempotency.AtMostOnce
	keys        *sql.DB
	server      *httptest.Server
	key         string
	runs        atomic.Int32 // a handler counts itself here
	ended       chan struct{}
	log, events lines
}

func newShop(t *testing.T, options idempotency.Options) *shop {
	return newShopOn(t, must(sql.Open("pgx", "dbname=shop")), options)
}

func newShopOn(t *testing.T, keys *sql.DB, options idempotency.Options) *shop {
	s := &shop{T: t, keys: keys, key: rand.Text(), ended: make(chan struct{}, 100)}
	if options.Principal == nil {
		options.Principal = func(r *http.Request) string { return r.Header.Get("User") }
	}
	if options.OnEvent == nil {
		options.OnEvent = func(e idempotency.Event) {
			fmt.Fprintf(&s.events, "%s %s %d %s", e.Kind, e.Action, e.Status, e.Detail)
		}
	}
	s.once = idempotency.New(keys, options)
	log.SetOutput(&s.log)
	t.Cleanup(func() {
		log.SetOutput(os.Stderr)
		keys.Close()
		if t.Failed() {
			t.Log(s.log.with(""))
		}
	})
	return s
}

// serve starts the server. Each request sends to s.ended when the application has returned.
func (s *shop) serve(application http.Handler) *shop {
	s.server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() { s.ended <- struct{}{} }()
		application.ServeHTTP(w, r)
	}))
	s.Cleanup(s.server.Close)
	return s
}

func (s *shop) serveWrapped(handler http.HandlerFunc) *shop {
	return s.serve(s.once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.runs.Add(1)
		handler(w, r)
	})))
}

// request takes the names and values of further headers in turn.
func (s *shop) request(path, key, body string, headers ...string) *http.Request {
	r := must(http.NewRequest("POST", s.server.URL+path, strings.NewReader(body)))
	r.Close = true // on a used connection, the client would retry a keyed request by itself
	r.Header.Set("User", "ann")
	if key != "" {
		r.Header.Set("Idempotency-Key", key)
	}
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	return r
}

type response struct {
	status            int
	headers, trailers http.Header
	body              string
	isReplay          bool
}

// post returns when the application has returned. It drops the headers that a key may change.
func (s *shop) post(path, key, body string, headers ...string) response {
	sent := must(http.DefaultTransport.RoundTrip(s.request(path, key, body, headers...)))
	defer sent.Body.Close()
	content := must(io.ReadAll(sent.Body))
	<-s.ended
	isReplay := sent.Header.Get("Idempotent-Replay") == "true"
	for _, name := range []string{"Date", "Content-Length", "Cache-Control", "Idempotent-Replay"} {
		sent.Header.Del(name)
	}
	return response{sent.StatusCode, sent.Header, sent.Trailer, string(content), isReplay}
}

// expectAsWithoutAKey compares the first response with that of a request without a key.
func (s *shop) expectAsWithoutAKey(path, body string, headers ...string) response {
	s.Helper()
	plain := s.post(path, "", body, headers...)
	expect(s.T, "first response", s.post(path, s.key, body, headers...), plain)
	return plain
}

// expectReplayed also sends a retry, which has to get that response without a third run.
func (s *shop) expectReplayed(path, body string, headers ...string) response {
	s.Helper()
	want := s.expectAsWithoutAKey(path, body, headers...)
	want.isReplay = true
	expect(s.T, "replay", s.post(path, s.key, body, headers...), want)
	expect(s.T, "runs", s.runs.Load(), 2)
	return want
}

func (s *shop) expectProblem(got response, status int, code string) {
	s.Helper()
	var problem struct{ Code string }
	json.Unmarshal([]byte(got.body), &problem)
	expect(s.T, "problem", fmt.Sprint(got.status, problem.Code), fmt.Sprint(status, code))
}

func created(w http.ResponseWriter, r *http.Request) {
	w.WriteHeader(http.StatusCreated)
}
