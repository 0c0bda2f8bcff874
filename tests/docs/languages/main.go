// Sends requests by the function in docs/languages.md, on one connection. Called by tests/docs/languages.sh, which says what the arguments are.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

func main() {
	ctx := context.Background()
	pool, _ := pgxpool.New(ctx, os.Args[1]+" pool_max_conns=1")
	for a := os.Args[2:]; len(a) > 0; a = a[4:] {
		request := Request{"01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa", a[0], "orders.create", "POST", a[3], []byte("{}")}
		attempts := 0
		response, err := KeyedRequest(ctx, pool, request, func(tx pgx.Tx) (int, string, error) {
			attempts++
			status, err := strconv.Atoi(a[2])
			if err == nil {
				_, err = tx.Exec(ctx, "INSERT INTO orders VALUES ('go')")
			}
			if err == nil && attempts == 1 {
				_, err = tx.Exec(ctx, a[1])
			}
			return status, `{"sku":"go"}`, err
		})
		if err != nil {
			response = Response{Status: 500, Body: err.Error()}
		}
		fmt.Println(response.Status, response.Headers, response.Body, attempts)
		if _, err = pool.Exec(ctx, "INSERT INTO log VALUES ($1)", response.Status); err != nil {
			panic(err)
		}
	}
}
