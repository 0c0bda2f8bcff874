// Uses each public name that version 1.8 added to the package for Go.
// Run by tests/conformance/apps/go/check.sh, with libpq's variables.
package main

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"
	"pg-idempotency/idempotency"
)

const insert = "INSERT INTO charges VALUES ($1)"

var ctx = context.Background()
var _ error = idempotency.ErrMessageInProgress

func must[T any](value T, err error) T {
	expect(nil, err)
	return value
}

func expect(expected, actual any) {
	if actual != expected {
		log.Panicf("expected %v, got %v", expected, actual)
	}
}

func text(row *sql.Row) (value string) {
	expect(nil, row.Scan(&value))
	return value
}

func charges[Tx any](keys *sql.DB, user string, db *idempotency.DB[Tx], write func(Tx, string)) {
	once := idempotency.New(keys, idempotency.Options{
		Principal:       func(*http.Request) string { return user },
		Tenant:          func(r *http.Request) (string, bool) { return r.Header.Get("Tenant"), true },
		KeyRequired:     func(*http.Request) bool { return true },
		DatabaseTimeout: 30 * time.Second,
		Logger:          slog.Default(),
		Routes: func(*http.Request) idempotency.Rules {
			return idempotency.Rules{Atomic: idempotency.Database(db), TTL: 720 * time.Hour}
		},
	})
	send := func(header http.Header, status int) int {
		request, response := httptest.NewRequest("POST", "/charges", nil), httptest.NewRecorder()
		request.Header = header
		once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			expect(nil, db.InTx(r, func(tx Tx) error {
				write(tx, idempotency.DerivedKey(r, "charge"))
				return nil
			}))
			w.WriteHeader(status)
		})).ServeHTTP(response, request)
		return response.Code
	}

	expect(400, send(http.Header{"Tenant": {"a"}}, 201))
	for _, tenant := range []string{"a", "b"} {
		header := http.Header{"Tenant": {tenant}, "Idempotency-Key": {"charge-1"}}
		expect(502, send(header, 502))
		expect(201, send(header, 201))
		expect(201, send(header, 200))
		expect("1", text(keys.QueryRow(`
			SELECT count(*) FROM charges, idempotency_lookup($1, 'charge-1', $2)
			JOIN idempotency_keys USING (principal_id)
			WHERE id = idempotency_key(principal_id::text, stored_key::text, 'charge')
			AND key = stored_key AND expires_at > now() + '29 days'`, user, tenant)))
	}
	expect(nil, once.Shutdown(ctx))
}

func messages[Row interface{ Scan(...any) error }](query func(context.Context, string, ...any) Row) {
	deliver := func(payload string) (bool, error) {
		message := idempotency.Message{
			Consumer: "billing", ID: "m-1", TTL: time.Hour, Payload: []byte(payload),
		}
		return idempotency.HandleOnce(ctx, query, message, func() error { return nil })
	}
	expect(true, must(deliver("tea")))
	expect(false, must(deliver("tea")))
	var outcome string
	expect(nil, query(ctx, `SELECT outcome FROM idempotency_begin(idempotency_key('messages'),
		idempotency_key('billing', 'm-1'), 'billing', sha256('tea'))`).Scan(&outcome))
	expect("replay", outcome)
	_, err := deliver("coffee")
	expect(true, errors.Is(err, idempotency.ErrDifferentPayload))
}

func main() {
	const conninfo = "search_path=public,idempotency"
	keys := must(sql.Open("pgx", conninfo))
	pool := must(sql.Open("pgx", conninfo))
	native := must(pgxpool.New(ctx, conninfo))
	must(pool.Exec("CREATE TABLE charges (id uuid)"))

	charges(keys, "sql", idempotency.SQL(pool, &sql.TxOptions{}), func(tx *sql.Tx, id string) {
		must(tx.Exec(insert, id))
	})
	charges(keys, "pgx", idempotency.Pgx(native.Begin), func(tx pgx.Tx, id string) {
		must(tx.Exec(ctx, insert, id))
	})

	tx := must(pool.Begin())
	messages(tx.QueryRowContext)
	expect(nil, tx.Rollback())
	messages(must(native.Begin(ctx)).QueryRow)
}
