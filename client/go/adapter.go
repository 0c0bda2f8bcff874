// The entry points, which take a request from net/http or from a framework.

package idempotency

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// AtMostOnce is the middleware. Make one with [New], and share it between all routes.
type AtMostOnce struct {
	options    Options
	secrets    []*secret // the first one seals new keys, and the others continue theirs
	log        logger
	store      store
	background background
	turns      turns
	running    atomic.Int64 // the calls of serve with a key that have not returned

	adviceAboutWrap sync.Once

	routesWithoutUser, routesWithoutBody, routesWithCookie, routesWithoutTx routeSet
}

// New returns a middleware that stores its keys through the given pool, whose driver is pgx or
// lib/pq. Handlers must not use that pool: if they held all of its connections, they would wait for
// each other. Open it with your application's connector, so that both pools follow a change of
// credentials. New does not connect.
//
// With lib/pq, get the connector from pq.NewConnector. With pgxpool, create a second pool from the
// first pool's Config, give it a PingTimeout, and convert it with stdlib.OpenDBFromPool.
//
// New panics if it has no secret, or one that is too short (see [Options.Secret]).
func New(keys *sql.DB, options Options) *AtMostOnce {
	secrets, err := options.secrets()
	if err != nil {
		panic("idempotency: " + err.Error())
	}
	options.Secret = "" // so that printing the middleware cannot show it
	if options.BodyLimit <= 0 {
		options.BodyLimit = DefaultBodyLimit
	}
	log := logger{options.Logger}
	once := &AtMostOnce{
		options: options,
		secrets: secrets,
		log:     log,
		store: store{
			connections: connections{pool: keys, log: log},
			timeout:     options.DatabaseTimeout,
			seats:       seats{rows: map[sizedPool]*seatRow{}},
		},
	}
	once.background.timeout = once.store.timeoutOr(timeToOpen)
	return once
}

// Wrap protects a net/http handler. Put it after your authentication and compression middleware.
// Wrap panics if [Options.Principal] is missing.
//
// Also put [AtMostOnce.WrapServer] around your middleware. Without it, Wrap stores the response
// before outer middleware has finished, so a success is replayed even if that middleware then rolls
// its transaction back. A handler that writes nothing also needs WrapServer, or its retries get a
// 409 outcome_unknown, because outer middleware may still send an error.
func (once *AtMostOnce) Wrap(handler http.Handler) http.Handler {
	if once.options.Principal == nil {
		panic("idempotency: Wrap needs Options.Principal")
	}
	claiming := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isLeftAlone := !hasKey(r) && !once.requiresKey(r)
		if isLeftAlone || once.Claim(w, r, once.options.Principal(r)) {
			handler.ServeHTTP(w, r)
		}
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		once.serve(w, r, claiming, false)
	})
}

// WrapServer wraps a whole framework in order to store everything that the framework writes, such
// as the response to an error that a handler has returned. A request is protected only if it
// reaches [AtMostOnce.Claim] or [AtMostOnce.Wrap]. If a request with a key succeeds without
// reaching either, WrapServer logs its route.
//
// Put it around all middleware except compression and http.TimeoutHandler. A response that is
// compressed inside WrapServer is stored compressed, so a retry has to accept that encoding.
//
// WrapServer returns an http.HandlerFunc so that you cannot register it as middleware by mistake.
// Inside of a framework, it would finish before the framework has written the response to a
// handler's error, and would store an empty 200 instead.
func (once *AtMostOnce) WrapServer(server http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		once.serve(w, r, server, true)
	}
}

// Claim claims the request's key for this user, and reports whether the handler may run. Call it
// in a middleware after your authentication, inside of [AtMostOnce.WrapServer]. If it returns
// false, stop the request: WrapServer then sends a replay or a refusal.
//
// Claim reads the whole body, and replaces r.Body with a copy. It also returns true if the request
// lacks a user or a key and [Options.KeyRequired] lets it pass, or if an earlier call has claimed
// its key.
func (once *AtMostOnce) Claim(w http.ResponseWriter, r *http.Request, principal string) bool {
	if !hasKey(r) {
		if principal == "" || !once.requiresKey(r) {
			return true
		}
		once.refuseMissingKey(r).send(w)
		return false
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

// Shutdown waits for the running handlers of requests with a key, including those behind
// http.TimeoutHandler, for which the HTTP server does not wait. It then waits about a minute at
// most for outcomes that are being recorded in the background, because PostgreSQL was unavailable.
// A commit that has been sent has no such limit, so give the context a deadline.
//
// Call http.Server.Shutdown first, then this method, and then close the pools. If the context ends
// first, Shutdown returns the context's error.
func (once *AtMostOnce) Shutdown(ctx context.Context) error {
	for once.running.Load() > 0 {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
	return once.background.wait(ctx)
}

func (once *AtMostOnce) serve(
	w http.ResponseWriter, r *http.Request, handler http.Handler, isOutermost bool,
) {
	if !hasKey(r) {
		handler.ServeHTTP(w, r)
		return
	}
	once.running.Add(1) // an inner Wrap counts too, because it can outlive WrapServer
	defer once.running.Add(-1)
	if exchangeOf(r) != nil {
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

func (once *AtMostOnce) requiresKey(r *http.Request) bool {
	isRequired := once.options.KeyRequired
	return isRequired != nil && isWrite(r) && isRequired(r) && !once.rulesOf(r).Exclude
}

// refuseMissingKey gets the 400 from PostgreSQL, so that it is the same in all of our libraries.
// That response depends on neither the user nor the body.
func (once *AtMostOnce) refuseMissingKey(r *http.Request) reply {
	request := asJSON(map[string]any{
		"user": "anyone", "action": actionOf(r), "fingerprint": strings.Repeat("0", 64),
		"existing_handler": true,
	})
	var refusal reply
	err := once.store.withRetries(timeToOpen, func(timeout time.Duration) (err error) {
		refusal, err = once.store.callForReply(timeout, openKey, request)
		return err
	})
	if err != nil {
		return once.reporterFor(r).failure(err)
	}
	return once.reporterFor(r).refusal(refusal)
}

func isWrite(r *http.Request) bool {
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return false
	}
	return true
}

func hasKey(r *http.Request) bool {
	return isWrite(r) && len(r.Header.Values("Idempotency-Key")) > 0 // an empty key gets a 400
}

// keyOf returns the header Idempotency-Key. A request that repeats the header has to be refused, so
// keyOf joins the values with commas, and idempotency_open refuses such a list.
func keyOf(r *http.Request) string {
	const longestHeader = 1024 // PostgreSQL refuses a longer one, so it need not get all of it
	key := strings.Join(r.Header.Values("Idempotency-Key"), ",")
	return key[:min(len(key), longestHeader+1)]
}
