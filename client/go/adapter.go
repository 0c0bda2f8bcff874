// The entry points, which take a request from net/http or from a framework.

package idempotency

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"strings"
)

// AtMostOnce is the middleware. Make one with [New], and share it between all routes.
type AtMostOnce struct {
	options    Options
	store      store
	background background

	routesWithoutUser, routesWithCookie routeSet
}

// New returns a middleware that keeps its keys in the database of this pool, whose driver is pgx
// or lib/pq. No handler may use the pool, or handlers that hold all of its connections would wait
// for each other. New does not connect.
func New(keys *sql.DB, options Options) *AtMostOnce {
	if options.BodyLimit <= 0 {
		options.BodyLimit = DefaultBodyLimit
	}
	return &AtMostOnce{options: options, store: store{pool: keys}}
}

// Wrap protects a handler of net/http. It belongs after your authentication and compression. It
// panics if [Options.Principal] is missing.
//
// The handler has to write a response or call WriteHeader. Otherwise an outer middleware may still
// send an error, so retries get outcome_unknown, unless [AtMostOnce.WrapServer] is around both.
func (once *AtMostOnce) Wrap(handler http.Handler) http.Handler {
	if once.options.Principal == nil {
		panic("idempotency: Wrap needs Options.Principal")
	}
	claiming := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !hasKey(r) || once.Claim(w, r, once.options.Principal(r)) {
			handler.ServeHTTP(w, r)
		}
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		once.serve(w, r, claiming, false)
	})
}

// WrapServer goes around a whole framework, so that it can store all that the framework writes,
// such as the response to a returned error. It protects only the requests that reach
// [AtMostOnce.Claim] or [AtMostOnce.Wrap], and logs the other routes that succeed with a key.
//
// Its type is deliberately not that of a middleware. Inside of a framework, it would take an error
// that has not been written yet for an empty 200.
func (once *AtMostOnce) WrapServer(server http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		once.serve(w, r, server, true)
	}
}

// Claim claims the request's key for this user, and reports whether the handler may run. Call it
// in a middleware after your authentication, inside of [AtMostOnce.WrapServer]. If it returns
// false, stop the request: WrapServer then sends a replay or a refusal.
//
// Claim reads the whole body, and replaces r.Body with a copy. It returns true for a request
// without a key or without a user, and for one that it has claimed before.
func (once *AtMostOnce) Claim(w http.ResponseWriter, r *http.Request, principal string) bool {
	if !hasKey(r) {
		return true
	}
	rules := once.rulesOf(r)
	exchange := exchangeOf(r)
	if exchange != nil {
		return exchange.claim(w, r, principal, rules)
	}
	if rules.Exclude {
		return true
	}
	cause := errors.New("the request has not passed WrapServer, so Claim cannot protect it")
	once.reporterFor(r).failure(cause).send(w)
	return false
}

// Shutdown waits for the keys that are being closed in the background, because PostgreSQL was away
// when their requests ended. That takes about a minute at most. Call it after the Shutdown of your
// HTTP server, and before you close the pool. If the context ends first, it returns that error.
func (once *AtMostOnce) Shutdown(ctx context.Context) error {
	return once.background.wait(ctx)
}

func (once *AtMostOnce) serve(
	w http.ResponseWriter, r *http.Request, handler http.Handler, isOutermost bool,
) {
	if !hasKey(r) || exchangeOf(r) != nil {
		handler.ServeHTTP(w, r)
		return
	}
	newExchange(once, w, r, isOutermost).serve(handler)
}

func (once *AtMostOnce) rulesOf(r *http.Request) Rules {
	if once.options.Routes == nil {
		return Rules{}
	}
	return once.options.Routes(r)
}

func hasKey(r *http.Request) bool {
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return false
	}
	return keyOf(r) != ""
}

// keyOf joins several header lines into a list, which PostgreSQL refuses.
func keyOf(r *http.Request) string {
	return strings.Join(r.Header.Values("Idempotency-Key"), ",")
}
