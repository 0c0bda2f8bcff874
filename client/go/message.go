// Messages, webhooks and jobs in the caller's transaction, with the keys of docs/external.md.

package idempotency

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Message is one delivery of a message, a webhook or a job.
type Message struct {
	// Consumer says who handles the message, such as "billing". Each consumer has its own keys, so
	// all processes that share the work need the same name.
	Consumer string
	// ID is what every delivery of this message has in common, and no other message has. It must
	// not be empty, or what a missing value turns into, such as "<nil>" or the nil UUID.
	ID string
	// TTL is how long the ID is remembered. A later delivery runs the callback again.
	TTL time.Duration
	// Payload has to be the same in every delivery, and nil counts as empty. Without it, a different
	// message with the same ID is skipped in silence. Only its SHA-256 reaches PostgreSQL.
	Payload []byte
}

var (
	// ErrDifferentPayload means that the consumer has already handled this ID with another payload,
	// so a retry fails too.
	ErrDifferentPayload = errors.New("idempotency: a message with this id had a different payload")
	// ErrMessageInProgress means that the first delivery is still running, and may yet fail.
	ErrMessageInProgress = errors.New(
		"idempotency: the first delivery of this message has not finished")

	errMessageInAutocommit = errors.New("idempotency: HandleOnce needs an open transaction")
)

var findMessageSchema = `
	SELECT transaction::text, coalesce(function, ''), coalesce(schema, '')
	FROM pg_current_xact_id() AS transaction
		LEFT JOIN (` + findFunction("idempotency_begin_message") + `) AS found ON true`

const (
	// sql/requests/messages.sql has these functions.
	beginMessage = `
		SELECT @schema@.idempotency_begin_message(
				$1::uuid, $2::text, $3::bytea, make_interval(secs => $4)),
			pg_current_xact_id()::text, @schema@.idempotency_version()`
	completeMessage = `SELECT @schema@.idempotency_complete_message($1::uuid)`
)

// isPlaceholder reports whether id is what a missing value turns into, bare or in JSON's quotes.
func isPlaceholder(id string) bool {
	if len(id) > 1 && id[0] == '"' && id[len(id)-1] == '"' {
		id = id[1 : len(id)-1]
	}
	switch id {
	case "undefined", "null", "None", "NaN", "[object Object]", "<nil>",
		"00000000-0000-0000-0000-000000000000":
		return true
	}
	return false
}

// HandleOnce runs callback unless the consumer has already handled the message, and reports whether
// callback ran. It records the message in your open transaction, and never commits or rolls back:
//
//	message := idempotency.Message{
//		Consumer: "billing", ID: id, TTL: 30 * 24 * time.Hour, Payload: payload,
//	}
//	ran, err := idempotency.HandleOnce(ctx, tx.QueryRowContext, message, func() error {
//		return createInvoice(ctx, tx)
//	})
//
// As queryRow, pass tx.QueryRowContext of a *sql.Tx, or tx.QueryRow of a pgx.Tx. Outside of a
// transaction, HandleOnce fails before callback runs. Only writes in that transaction are covered.
//
// If the error is nil, commit and then acknowledge the message. Otherwise roll back, and do not
// acknowledge. The error of callback is returned unchanged, and PostgreSQL refuses a commit after
// it. While the first delivery is running, a second delivery waits, and gets [ErrMessageInProgress]
// after the setting idempotency.wait_timeout.
func HandleOnce[Row interface{ Scan(...any) error }](
	ctx context.Context,
	queryRow func(context.Context, string, ...any) Row,
	message Message,
	callback func() error,
) (ran bool, err error) {
	if message.Consumer == "" || message.ID == "" || message.TTL <= 0 {
		return false, errors.New("idempotency: a message needs a consumer, an id and a positive ttl")
	}
	if isPlaceholder(message.ID) {
		return false, fmt.Errorf("idempotency: the message id %s stands for a missing value", message.ID)
	}
	var firstTransaction, function, schema string
	err = queryRow(ctx, findMessageSchema).Scan(&firstTransaction, &function, &schema)
	if err != nil {
		return false, fmt.Errorf("idempotency: finding the schema: %w", err)
	}
	if schema == "" {
		return false, errors.New("idempotency: pg_idempotency is not installed in this database. " +
			`Run "migrations/migrate portable DATABASE --schema idempotency"`)
	}
	call := func(statement string, arguments ...any) Row {
		return queryRow(ctx, strings.ReplaceAll(statement, "@schema@", schema), arguments...)
	}

	if function != "idempotency_begin_message" { // otherwise the claim reads the version too
		read := func(version *string) error { return call(readVersion).Scan(version) }
		if err := readAndCheckVersion(function, read); err != nil {
			return false, fmt.Errorf("idempotency: %w", err)
		}
	}

	key, hash := deriveKey(message.Consumer, message.ID), sha256.Sum256(message.Payload)
	var outcome, transaction, version string
	err = call(beginMessage, key, message.Consumer, hash[:], message.TTL.Seconds()).
		Scan(&outcome, &transaction, &version)
	if err != nil {
		return false, messageClaimError(err)
	}
	if err := checkVersion(version); err != nil {
		return false, fmt.Errorf("idempotency: %w", err)
	}
	switch {
	case transaction != firstTransaction:
		return false, errMessageInAutocommit
	case outcome == "replay":
		return false, nil
	case outcome == "reuse":
		return false, ErrDifferentPayload
	case outcome != "started":
		return false, ErrMessageInProgress
	}

	if err := callback(); err != nil {
		return true, err
	}
	if err := call(completeMessage, key).Scan(new(any)); err != nil {
		return true, fmt.Errorf("idempotency: completing the message: %w", err)
	}
	return true, nil
}

func messageClaimError(err error) error {
	switch {
	case hasState(err, "IK001"):
		return fmt.Errorf("%w: %w", ErrMessageInProgress, err)
	case hasState(err, "IK002"): // PostgreSQL has refused to commit the claim alone
		return fmt.Errorf("%w: %w", errMessageInAutocommit, err)
	default:
		return fmt.Errorf("idempotency: claiming the message: %w", err)
	}
}
