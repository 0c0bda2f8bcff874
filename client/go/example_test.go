package idempotency_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"log"
	"net/http"
	"time"

	"pg-idempotency/idempotency"
)

// The connector of your application's pool, from pgx's stdlib.GetConnector or pq.NewConnector.
var connector driver.Connector

type userKey struct{}

// userID returns the id that your authentication has put into the request's context. That
// middleware has to run before Wrap.
func userID(r *http.Request) string {
	id, _ := r.Context().Value(userKey{}).(string)
	return id
}

func Example() {
	keys := sql.OpenDB(connector)
	keys.SetMaxOpenConns(10)
	keys.SetConnMaxLifetime(5 * time.Minute)
	once := idempotency.New(keys, idempotency.Options{Principal: userID})

	http.Handle("/orders", once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusCreated)
	})))
	log.Fatal(http.ListenAndServe("127.0.0.1:8080", once.WrapServer(http.DefaultServeMux)))
}

func ExampleDB_InTx() {
	db := idempotency.SQL(sql.OpenDB(connector), nil) // a pool that only InTx uses
	once := idempotency.New(sql.OpenDB(connector), idempotency.Options{
		Principal: userID,
		Routes:    func(*http.Request) idempotency.Rules { return idempotency.Rules{Atomic: db} },
	})

	http.Handle("/orders", once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		sku := r.FormValue("sku")
		err := db.InTx(r, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(r.Context(), "INSERT INTO orders (sku) VALUES ($1)", sku)
			return err
		})
		if err != nil {
			http.Error(w, "The order was not saved.", http.StatusInternalServerError)
			return
		}
		w.WriteHeader(http.StatusCreated)
	})))
	log.Fatal(http.ListenAndServe("127.0.0.1:8080", once.WrapServer(http.DefaultServeMux)))
}

func ExampleHandleOnce() {
	ctx, pool := context.Background(), sql.OpenDB(connector)
	message := idempotency.Message{
		Consumer: "billing",
		ID:       "account-7/event-1", // from the sender, and the same in every delivery
		Payload:  []byte(`{"sku": "book"}`),
		TTL:      7 * 24 * time.Hour,
	}

	tx, err := pool.BeginTx(ctx, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer tx.Rollback()
	_, err = idempotency.HandleOnce(ctx, tx.QueryRowContext, message, func() error {
		_, err := tx.ExecContext(ctx, "INSERT INTO orders (sku) VALUES ('book')")
		return err
	})
	if err == nil {
		err = tx.Commit()
	}
	if err != nil {
		log.Print("not acknowledged, so the broker delivers it again: ", err)
		return
	}
	log.Print("acknowledge the message now")
}
