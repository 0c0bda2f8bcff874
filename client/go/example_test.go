package idempotency_test

import (
	"database/sql"
	"database/sql/driver"
	"log"
	"net/http"
	"time"

	"pg-idempotency/idempotency"
)

// The connector of your application's pool, from pgx's stdlib.GetConnector or pq.NewConnector.
var connector driver.Connector

func Example() {
	keys := sql.OpenDB(connector)
	keys.SetMaxOpenConns(10)
	keys.SetConnMaxLifetime(5 * time.Minute)
	once := idempotency.New(keys, idempotency.Options{
		Principal: func(*http.Request) string { return "42" }, // ask your authentication here
	})

	http.Handle("/orders", once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusCreated)
	})))
	log.Fatal(http.ListenAndServe("127.0.0.1:8080", once.WrapServer(http.DefaultServeMux)))
}
