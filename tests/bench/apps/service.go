// The service in Go, on net/http and database/sql with pgx. ../services.py describes its routes
// and its variables, and builds it with the module in tests/conformance/apps/go.
package main

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"

	_ "github.com/jackc/pgx/v5/stdlib"

	"pg-idempotency/idempotency"
)

type handler struct {
	Name       string
	Statements []string
	Response   string
}

// A transactor runs the work of a request in a transaction.
type transactor func(r *http.Request, work func(*sql.Tx) error) error

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal("error: ", err)
	}
	return value
}

func readHandlers() (handlers []handler, err error) {
	err = json.Unmarshal(must(os.ReadFile(os.Getenv("HANDLERS"))), &handlers)
	return handlers, err
}

func newPool() *sql.DB {
	size := must(strconv.Atoi(os.Getenv("CONNECTIONS")))
	pool := must(sql.Open("pgx", ""))
	pool.SetMaxOpenConns(size)
	pool.SetMaxIdleConns(size)
	return pool
}

func plainTransactor(pool *sql.DB) transactor {
	return func(r *http.Request, work func(*sql.Tx) error) error {
		tx, err := pool.BeginTx(r.Context(), nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := work(tx); err != nil {
			return err
		}
		return tx.Commit()
	}
}

func (h handler) run(r *http.Request, inTx transactor) error {
	var order struct{ SKU string }
	if err := json.NewDecoder(r.Body).Decode(&order); err != nil {
		return err
	}
	return inTx(r, func(tx *sql.Tx) error {
		for _, statement := range h.Statements {
			if _, err := tx.ExecContext(r.Context(), statement, order.SKU); err != nil {
				return err
			}
		}
		return nil
	})
}

func routes(inTx transactor) http.Handler {
	mux := http.NewServeMux()
	for _, h := range must(readHandlers()) {
		mux.HandleFunc("/transaction/"+h.Name, func(w http.ResponseWriter, r *http.Request) {
			if err := h.run(r, inTx); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusCreated)
			io.WriteString(w, h.Response)
		})
	}
	return mux
}

func protect(next http.Handler, rules idempotency.Rules) http.Handler {
	once := idempotency.New(newPool(), idempotency.Options{
		Principal: func(r *http.Request) string { return r.Header.Get("User") },
		Routes:    func(*http.Request) idempotency.Rules { return rules },
	})
	return once.WrapServer(once.Wrap(next))
}

func newService(way string, pool *sql.DB) (http.Handler, error) {
	switch way {
	case "no key":
		return routes(plainTransactor(pool)), nil
	case "AtMostOnce":
		return protect(routes(plainTransactor(pool)), idempotency.Rules{}), nil
	case "one transaction":
		db := idempotency.SQL(pool, nil)
		return protect(routes(db.InTx), idempotency.Rules{Atomic: db}), nil
	}
	return nil, fmt.Errorf("unknown way %q", way)
}

func main() {
	service := must(newService(os.Getenv("WAY"), newPool()))
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	fmt.Printf("listening on http://%s\n", listener.Addr())
	log.Fatal("error: ", http.Serve(listener, service))
}
