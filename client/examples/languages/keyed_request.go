// Idempotency-Key for Go with a pool of pgx 5. Copy this file.
//
// The function claims the request's key, runs your handler and stores the response in one
// transaction, so a failed request is safe to retry. Set up the database and your service's search
// path as docs/install.md says. Call the function only for a request with a key, because it runs
// the handler again after a conflict or a lost connection. Pass:
//   - the user's id, the Idempotency-Key header, and a name for the operation, such as
//     orders.create
//   - the method, the path with its query, and the raw body (docs/formats.md normalizes forms)
//   - your handler, which returns a status, headers with a Content-Type, and a body
//
// The handler writes through the transaction that it gets, and its status decides whether that
// commits (docs/guarantees.md). It must neither commit nor catch a conflict (SQLSTATE 40001, 40P01
// or 55P03). If the function fails, send a 503 for an unavailable database, and otherwise a 500.
//
// Responses are stored in plain text, and docs/protocol.md says how to seal them. The request's
// body goes to PostgreSQL, so set log_parameter_max_length = 0 if you log all statements. This
// statement derives a key for a payment provider. Its key is the header, and its principal is
// current_setting('app.principal'), unless you set that yourself:
//
//	SELECT idempotency_key(principal::text, idempotency_key_of_header(key)::text, 'charge')
package main

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

type Request struct {
	User, Key, Action, Method, Path string
	Body                            []byte
}

type Response struct {
	Status  int
	Headers map[string]any // each value is a string, or a slice of strings
	Body    []byte
}

type Handler func(pgx.Tx) (Response, error)

var conflicts = map[string]bool{"40001": true, "40P01": true, "55P03": true}

// KeyedRequest runs a request so that it takes effect once.
func KeyedRequest(ctx context.Context, pool *pgxpool.Pool, r Request,
	handler Handler) (response Response, err error) {
	for attempt := 1; ; attempt++ {
		isLost := false
		err = pool.AcquireFunc(ctx, func(connection *pgxpool.Conn) error {
			response, err = attemptRequest(ctx, connection, r, handler)
			isLost = connection.Conn().IsClosed()
			return err
		})
		failure, ok := errors.AsType[*pgconn.PgError](err)
		isConflict := ok && conflicts[failure.Code]
		if err == nil || attempt == 4 || !(isConflict || isLost) {
			return response, err
		}
		time.Sleep(time.Duration(attempt) * 10 * time.Millisecond)
	}
}

func attemptRequest(ctx context.Context, connection *pgxpool.Conn, r Request,
	handler Handler) (response Response, err error) {
	var fingerprint, next string
	err = connection.QueryRow(ctx, `
		SELECT encode(coalesce(sha256(f || convert_to(substring($2, '[?](.+)'), 'UTF8')), f), 'hex')
		FROM idempotency_fingerprint($1, split_part($2, '?', 1), coalesce($3::bytea, '')) AS f`,
		r.Method, r.Path, r.Body).Scan(&fingerprint)
	if err != nil {
		return response, err
	}
	tx, err := connection.Begin(ctx)
	if err != nil {
		return response, err
	}
	defer tx.Rollback(ctx) // does nothing after Commit

	var claim []byte
	open := func(create bool) error {
		request := map[string]any{
			"user": r.User, "key": r.Key, "action": r.Action, "fingerprint": fingerprint,
			"create_principal": create,
		}
		query := "SELECT next, coalesce(status, 0), headers, body, claim FROM idempotency_open($1)"
		return tx.QueryRow(ctx, query, request).
			Scan(&next, &response.Status, &response.Headers, &response.Body, &claim)
	}
	if err = open(true); err == nil && next == "commit_and_again" {
		if _, err = tx.Exec(ctx, "COMMIT AND CHAIN"); err == nil {
			err = open(false)
		}
	}
	if err != nil || next != "run" {
		return response, err
	}

	if _, err = tx.Exec(ctx, "SAVEPOINT idempotency_handler"); err != nil {
		return response, err
	}
	if response, err = handler(tx); err != nil {
		return response, err
	}
	undone := response.Status >= 400
	if undone {
		if _, err = tx.Exec(ctx, "ROLLBACK TO idempotency_handler"); err != nil {
			return response, err
		}
	}
	var added Response
	facts := map[string]any{
		"status": response.Status, "headers": response.Headers, "undone": undone,
	}
	query := "SELECT next, headers, body FROM idempotency_close($1, $2, $3)"
	err = tx.QueryRow(ctx, query, claim, facts, response.Body).
		Scan(&next, &added.Headers, &added.Body)
	if err != nil || next != "commit" {
		return response, err
	}
	headers := map[string]any{}
	for _, source := range []map[string]any{response.Headers, added.Headers} {
		for name, value := range source {
			headers[http.CanonicalHeaderKey(name)] = value
		}
	}
	response.Headers = headers
	if added.Body != nil {
		response.Body = added.Body
	}
	return response, tx.Commit(ctx)
}
