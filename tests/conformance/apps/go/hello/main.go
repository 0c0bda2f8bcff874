// A shop whose orders are safe to retry. Start it with "go run .", and send this twice:
//
//	curl -X POST -u ann:secret -H 'Idempotency-Key: order-1' http://127.0.0.1:8080/orders
package main

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"pg-idempotency/idempotency"
)

var lastOrder atomic.Int64

func createOrder(w http.ResponseWriter, r *http.Request) {
	w.WriteHeader(http.StatusCreated)
	fmt.Fprintf(w, "order %d\n", lastOrder.Add(1))
}

func authenticate(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "secret" { // look up your own users here
			http.Error(w, "unknown user", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func userID(r *http.Request) string {
	name, _, _ := r.BasicAuth()
	return name
}

func main() {
	address := flag.String("listen", "127.0.0.1:8080", "the address of the HTTP server")
	flag.Parse()

	config, err := pgx.ParseConfig("dbname=shop connect_timeout=5")
	if err != nil {
		log.Fatal(err)
	}
	dropReadOnly := stdlib.OptionResetSession(func(_ context.Context, c *pgx.Conn) error {
		status := c.PgConn().ParameterStatus
		if status("default_transaction_read_only") == "on" || status("in_hot_standby") == "on" {
			return driver.ErrBadConn
		}
		return nil
	})
	connector := stdlib.GetConnector(*config, dropReadOnly) // open your own pool with it too

	keys := sql.OpenDB(connector)
	keys.SetMaxOpenConns(10)
	keys.SetConnMaxLifetime(5 * time.Minute)
	once := idempotency.New(keys, idempotency.Options{Principal: userID})

	routes := http.NewServeMux()
	routes.HandleFunc("POST /orders", createOrder)

	listener, err := net.Listen("tcp", *address)
	if err != nil {
		log.Fatal(err)
	}
	log.Printf("listening on http://%s", listener.Addr())
	log.Fatal(http.Serve(listener, once.WrapServer(authenticate(once.Wrap(routes)))))
}
