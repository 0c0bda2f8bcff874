// The conformance service of client/go. See tests/conformance/protocol/README.md.
// Its arguments are the name of a driver, pgx or postgres, and a connection string.
package main

import (
	"context"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"pg-idempotency/idempotency"
)

type action struct {
	Do, Text string
	Actions  []action
}

type script struct {
	Actions []action
	Status  int
	Headers [][2]string
	Body    *string
}

// The context of a request has the connection of Prepare, and a channel that its end closes.
type (
	prepared  struct{}
	responded struct{}
)

// session is the pool, a connection or a transaction.
type session interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryRowContext(context.Context, string, ...any) *sql.Row
}

var pool *sql.DB

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func run(r *http.Request, on session, statement string, columns ...any) error {
	if database != nil {
		return runInTx(r, statement, columns)
	}
	return runOn(r.Context(), on, statement, columns)
}

func runOn(ctx context.Context, on session, statement string, columns []any) error {
	if columns != nil {
		return on.QueryRowContext(ctx, statement, withoutCache()...).Scan(columns...)
	}
	_, err := on.ExecContext(ctx, statement)
	return err
}

// withoutCache keeps pgx from preparing a query of a handler. After one rule's DEALLOCATE ALL, that
// query would fail in whichever rule gets the connection next, also without a key.
func withoutCache() []any {
	if os.Args[1] != "pgx" {
		return nil
	}
	return []any{pgx.QueryExecModeExec}
}

// perform passes the context of the request to the driver, so a hang-up would stop it.
func perform(r *http.Request, on session, actions []action, results *[]string) {
	for _, a := range actions {
		switch a.Do {
		case "sql":
			check(run(r, on, a.Text))
		case "wrap":
			if err := run(r, on, a.Text); err != nil {
				panic(fmt.Errorf("wrapped: %w", err))
			}
		case "catch":
			_ = run(r, on, a.Text)
		case "query":
			var value string
			check(run(r, on, a.Text, &value))
			*results = append(*results, value)
		case "key":
			*results = append(*results, idempotency.DerivedKey(r, a.Text))
		case "take":
			var members map[string]string
			check(json.NewDecoder(r.Body).Decode(&members))
			*results = append(*results, members[a.Text])
		case "commit", "rollback":
			transact(r, a, results)
		case "ignore":
			func() {
				defer func() { _ = recover() }()
				perform(r, on, a.Actions, results)
			}()
		case "later":
			go func(late []action) {
				<-r.Context().Value(responded{}).(chan struct{})
				// net/http cancels the context of a request when it has ended.
				detached := r.WithContext(context.WithoutCancel(r.Context()))
				perform(detached, pool, late, new([]string))
			}(a.Actions)
		case "sleep":
			time.Sleep(time.Duration(must(strconv.Atoi(a.Text))) * time.Millisecond)
		case "mark": // the middleware has marked already
		default:
			panic(a.Do)
		}
	}
}

func transact(r *http.Request, a action, results *[]string) {
	if database != nil {
		transactInTx(r, a, results)
		return
	}
	begin := pool.BeginTx
	if connection, ok := r.Context().Value(prepared{}).(*sql.Conn); ok {
		begin = connection.BeginTx
	}
	transaction := must(begin(r.Context(), nil))
	defer transaction.Rollback()
	perform(r, transaction, a.Actions, results)
	if a.Do == "commit" {
		check(transaction.Commit())
	}
}

func handle(w http.ResponseWriter, r *http.Request) {
	if applicationTimeout != 0 && r.URL.Path == "/password" {
		password.Store(r.Header.Get("Password"))
		w.WriteHeader(http.StatusNoContent)
		return
	}
	if database != nil {
		defer respondToPanic(w) // a handler in Go responds to a failed statement by itself
	}
	r, cancel := withTimeout(r)
	defer cancel()
	var s script
	check(json.Unmarshal([]byte(r.Header.Get("Script")), &s))
	results := []string{}
	perform(r, r.Context().Value(prepared{}).(session), s.Actions, &results)
	if r.URL.Path == "/silent" {
		return
	}
	body := must(json.Marshal(results))
	if s.Body != nil {
		body = must(hex.DecodeString(*s.Body))
	}
	for _, header := range s.Headers {
		var value []byte
		for _, character := range header[1] {
			value = append(value, byte(character))
		}
		w.Header().Add(header[0], string(value))
	}
	w.WriteHeader(s.Status)
	_, _ = w.Write(body)
}

func respondToPanic(w http.ResponseWriter) {
	if cause := recover(); cause != nil {
		dropReadOnlyConnections(cause)
		http.Error(w, fmt.Sprint(cause), http.StatusInternalServerError)
	}
}

// outer is the application's own middleware, which also turns a panic into a 500.
func outer(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer respondToPanic(w)
		if os.Getenv("FAILOVERS") == "defaults" { // as docs/packages.md advises
			limited, cancel := withTimeout(r)
			defer cancel()
			r = limited
		}
		w.Header()["Token"] = r.Header["Token"]
		if r.Header.Get("Parse-Form") != "" {
			r.FormValue("csrf_token")
		}
		var on session = pool
		if statement := r.Header.Get("Prepare"); statement != "" {
			connection := must(pool.Conn(r.Context()))
			defer connection.Close()
			defer connection.ExecContext(context.Background(), "RESET search_path")
			must(connection.ExecContext(r.Context(), statement))
			on = connection
		}
		end := make(chan struct{})
		defer close(end)
		ctx := context.WithValue(context.WithValue(r.Context(), prepared{}, on), responded{}, end)
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

func rulesOf(r *http.Request) idempotency.Rules {
	rules := idempotency.Rules{Atomic: database}
	switch r.URL.Path {
	case "/secret", "/own_secret":
		rules.OneTimeSecret = true
	case "/listed", "/own":
		rules.TemporaryStatuses = []int{410, 423, 503}
	case "/any/own":
		rules.TemporaryStatuses = []int{500}
	case "/ttl":
		rules.TTL = 30 * 24 * time.Hour
	}
	return rules
}

func tenantOf(r *http.Request) (string, bool) {
	return r.Header.Get("Tenant"), r.Header["Tenant"] != nil
}

func logEvent(event idempotency.Event) {
	fmt.Fprintf(os.Stderr, "conformance event: %s %d %s\n", event.Kind, event.Status, event.Detail)
}

func main() {
	driver, dsn := os.Args[1], os.Args[2]
	pool = openPool(driver, dsn)
	pool.SetMaxOpenConns(4)
	chooseDatabase(dsn)
	keys := openPool(driver, dsn)
	keys.SetMaxOpenConns(2)
	once := idempotency.New(keys, idempotency.Options{
		Principal:       func(r *http.Request) string { return r.Header.Get("User") },
		Tenant:          tenantOf,
		KeyRequired:     func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, "/required") },
		Routes:          rulesOf,
		BodyLimit:       1 << 20,
		OnEvent:         logEvent,
		DatabaseTimeout: secondsIn("LIBRARY_TIMEOUT"),
	})

	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	fmt.Printf("listening on http://%s\n", listener.Addr())
	check(http.Serve(listener, outer(once.Wrap(http.HandlerFunc(handle)))))
}
