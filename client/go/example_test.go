package idempotency_test

import (
	"database/sql"
	"log"
	"net/http"

	"pg-idempotency/idempotency"
)

// A real program also imports its driver, here github.com/jackc/pgx/v5/stdlib.
func Example() {
	keys, err := sql.Open("pgx", "dbname=shop")
	if err != nil {
		log.Fatal(err)
	}
	keys.SetMaxOpenConns(2)
	once := idempotency.New(keys, idempotency.Options{
		Principal: func(*http.Request) string { return "42" }, // ask your authentication here
	})

	http.Handle("/orders", once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusCreated)
	})))
	log.Fatal(http.ListenAndServe("127.0.0.1:8080", nil))
}
