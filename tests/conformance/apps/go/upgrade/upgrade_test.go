//go:build released

// The file of 1.6 beside the package. check.sh puts at_most_once.go of that release here. The
// database shop has today's functions, and the database old has those of 1.6.
package main

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"pg-idempotency/idempotency"
)

// statements has the text of each statement that a pool has sent.
type statements []string

func (s *statements) TraceQueryStart(
	ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData,
) context.Context {
	*s = append(*s, query.SQL)
	return ctx
}

func (*statements) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func connect(t *testing.T, settings string) (*sql.DB, *statements) {
	config, err := pgx.ParseConfig(settings)
	if err != nil {
		t.Fatal(err)
	}
	sent := &statements{}
	config.Tracer = sent
	pool := stdlib.OpenDB(*config)
	t.Cleanup(func() { pool.Close() })
	return pool, sent
}

func user(*http.Request) string { return "ann" }

var order = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
	w.WriteHeader(http.StatusCreated)
	fmt.Fprint(w, rand.Text())
})

func packageOn(pool *sql.DB) http.Handler {
	return idempotency.New(pool, idempotency.Options{Principal: user}).Wrap(order)
}

type request struct{ target, contentType, body string }

func (r request) sendTo(handler http.Handler, key string) *httptest.ResponseRecorder {
	sent := httptest.NewRequest("POST", r.target, strings.NewReader(r.body))
	sent.Header.Set("Content-Type", r.contentType)
	sent.Header.Set("Idempotency-Key", key)
	response := httptest.NewRecorder()
	handler.ServeHTTP(response, sent)
	return response
}

func TestKeysOfTheFileReplayInThePackageAndBack(t *testing.T) {
	pool, _ := connect(t, "dbname=shop search_path=idempotency")
	file, module := AtMostOnce{DB: pool, User: user}.Wrap(order), packageOn(pool)
	for name, r := range map[string]request{
		"JSON":               {"/orders", "application/json", `{"b": 1.0, "a": "\u00e9"}`},
		"JSON of 1 MiB":      {"/orders", "application/json", "[]" + strings.Repeat(" ", 1<<20-2)},
		"JSON without type":  {"/orders", "", " 1e0 "},
		"duplicate members":  {"/orders", "application/json", `{"a": 1, "a": 2}`},
		"JSON with boundary": {"/orders", "application/json; boundary=b", `[ "--b" ]`},
		"form":               {"/orders", "application/x-www-form-urlencoded", "b=1&a=%E9+"},
		"upload":             {"/files", "multipart/form-data; boundary=b", "--b\r\n\xff\r\n--b--"},
		"query":              {"/or%20ders?b=1?&a=%20#c", "application/json", "{ }"},
		"empty query":        {"/orders?", "", ""},
		"target in Latin-1":  {"/caf\xe9?a=\xe9", "", ""},
		"no body":            {"/orders", "", ""},
	} {
		for _, pair := range [][2]http.Handler{{file, module}, {module, file}} {
			key := rand.Text()
			first, retry := r.sendTo(pair[0], key), r.sendTo(pair[1], key)
			if first.Code != 201 || retry.Body.String() != first.Body.String() {
				t.Errorf("%s: got %d %s, then %s", name, first.Code, first.Body, retry.Body)
			}
		}
	}
}

func TestPackageRemembersThatADatabaseCannotMarkFirst(t *testing.T) {
	pool, sent := connect(t, "dbname=old")
	module, r := packageOn(pool), request{target: "/orders"}
	r.sendTo(module, rand.Text())
	*sent = nil
	status := r.sendTo(module, rand.Text()).Code
	if status != 201 || len(*sent) != 3 || !strings.Contains((*sent)[1], "idempotency_mark") {
		t.Errorf("got %d after %q", status, *sent)
	}
}
