// Sends requests by the function in client/examples/languages, on one connection. Called by tests/docs/languages.sh, which says what the arguments are.
package main

import (
	"context"
	"encoding/hex"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

func main() {
	ctx := context.Background()
	pool, _ := pgxpool.New(ctx, os.Args[1]+" pool_max_conns=1")
	for a := os.Args[2:]; len(a) > 0; a = a[4:] {
		request := Request{os.Getenv("REQUEST_USER"), a[0], "orders.create", "POST", a[3], []byte("{}")}
		attempts := 0
		response, err := KeyedRequest(ctx, pool, request, func(tx pgx.Tx) (Response, error) {
			attempts++
			status, err := strconv.Atoi(a[2])
			if err == nil {
				_, err = tx.Exec(ctx, "INSERT INTO orders VALUES ('go')")
			}
			if err == nil && attempts == 1 {
				_, err = tx.Exec(ctx, a[1])
			}
			if strings.Contains(a[1], "caught") {
				err = nil
			} else if err != nil && strings.Contains(a[1], "wrapped") {
				err = fmt.Errorf("wrapped: %w", err)
			}
			mediaType, body := "application/json", `{"sku":"go"}`
			if status == 200 {
				mediaType, body = "image/png", "\x00\xff"
			}
			return Response{status, map[string]any{"content-type": mediaType, "Location": "/thanks", "Set-Cookie": "a=1"}, []byte(body)}, err
		})
		if err != nil {
			response = Response{Status: 500, Body: []byte(err.Error())}
		} else if response.Status == 200 {
			response.Body = []byte(hex.EncodeToString(response.Body))
		}
		fmt.Println(response.Status, response.Headers, string(response.Body), attempts)
		if _, err = pool.Exec(ctx, "INSERT INTO log VALUES ($1)", response.Status); err != nil {
			panic(err)
		}
	}
}
