// Uses each public name of the package for Go, as version 1.7 has it.
// Run by tests/conformance/apps/go/check.sh, with libpq's variables.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"

	_ "github.com/jackc/pgx/v5/stdlib"
	"pg-idempotency/idempotency"
)

var _ string = idempotency.Version
var _ int64 = idempotency.DefaultBodyLimit

func rulesOf(r *http.Request) idempotency.Rules {
	return idempotency.Rules{
		Exclude:           r.URL.Path == "/login",
		OneTimeSecret:     r.URL.Path == "/tokens",
		TemporaryStatuses: []int{503},
	}
}

func respond(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/busy":
		w.WriteHeader(503)
	case "/payments":
		w.WriteHeader(502)
	default:
		w.WriteHeader(201)
	}
}

// expect sends a request twice with one key. A replay has the word "true" after its status.
func expect(expected string, handler http.Handler, path, body string) {
	actual := ""
	for range [2]int{} {
		request := httptest.NewRequest("POST", path, strings.NewReader(body))
		request.Header.Set("Idempotency-Key", path)
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, request)
		actual += fmt.Sprint(response.Code, " ", response.Header().Get("Idempotent-Replay"), " ")
	}
	if actual = strings.Join(strings.Fields(actual), " "); actual != expected {
		log.Fatalf("%s: expected %s, got %s", path, expected, actual)
	}
}

func main() {
	keys, err := sql.Open("pgx", "")
	if err != nil {
		log.Fatal(err)
	}
	seen := map[idempotency.Event]bool{}
	kinds := map[idempotency.EventKind]bool{}
	var once *idempotency.AtMostOnce = idempotency.New(keys, idempotency.Options{
		Principal: func(*http.Request) string { return "released" },
		Routes:    rulesOf,
		BodyLimit: 4,
		OnEvent:   func(event idempotency.Event) { seen[event], kinds[event.Kind] = true, true },
	})

	wrapped := once.Wrap(http.HandlerFunc(respond))
	expect("201 201 true", wrapped, "/orders", "{}")
	expect("201 201", wrapped, "/login", "{}")
	expect("201 409 true", wrapped, "/tokens", "{}")
	expect("503 503", wrapped, "/busy", "{}")
	expect("502 409", wrapped, "/payments", "{}")
	expect("413 413", wrapped, "/uploads", "too long")

	framework := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if once.Claim(w, r, "released") {
			respond(w, r)
		}
	})
	expect("201 201 true", once.WrapServer(framework), "/claimed", "{}")

	if err := once.Shutdown(context.Background()); err != nil {
		log.Fatal(err)
	}
	for kind, name := range map[idempotency.EventKind]string{
		idempotency.Started: "started", idempotency.Stored: "stored",
		idempotency.NotStored: "not_stored", idempotency.Replayed: "replayed",
		idempotency.Refused: "refused", idempotency.Failed: "failed",
	} {
		if string(kind) != name || !kinds[kind] {
			log.Fatalf("no event %s in %v", name, seen)
		}
	}
	unknown := idempotency.Event{
		Kind: idempotency.Failed, Action: "POST /payments", Status: 502, Detail: "outcome_unknown",
	}
	if !seen[unknown] {
		log.Fatalf("no unknown outcome in %v", seen)
	}
}
