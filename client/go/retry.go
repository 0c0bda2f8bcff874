// Which errors pass, and how often a statement is sent. Each of our statements is safe to repeat.

package idempotency

import (
	"context"
	"errors"
	"strings"
	"time"
)

const (
	tries             = 4
	pauseBetweenTries = 50 * time.Millisecond
)

// A temporaryError is a failure of our own after which a later retry can succeed.
type temporaryError struct{ error }

// A databaseError comes from the driver.
type databaseError struct {
	cause   error
	wasSent bool // whether the statement had a connection
}

func (e *databaseError) Error() string { return e.cause.Error() }
func (e *databaseError) Unwrap() error { return e.cause }

// withRetries repeats the function after a conflict or a lost connection. Its context does not
// come from the request, because a hang-up must not cancel a statement that may commit.
func withRetries(limit time.Duration, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	for count := 1; ; count++ {
		err := try(ctx)
		if count == tries || !helpsNow(err) || ctx.Err() != nil {
			return err
		}
		time.Sleep(time.Duration(count) * pauseBetweenTries)
	}
}

func helpsNow(err error) bool {
	return isConnectionLost(err) || hasState(err, "40001", "40P01", "55P03") || haveMoved(err)
}

func helpsLater(err error) bool {
	return isConnectionLost(err) || errors.As(err, new(temporaryError)) ||
		hasState(err, "40001", "40P01", "55P03", "25P03", "25P04", "25006", "IK001", "53", "57")
}

// haveMoved reports whether our functions are no longer in the schema where they were.
func haveMoved(err error) bool {
	return hasState(err, "42883", "3F000")
}

func isConnectionLost(err error) bool {
	return errors.As(err, new(*databaseError)) && sqlStateOf(err) == "" ||
		hasState(err, "08", "57P0")
}

func mayHaveCommitted(err error) bool {
	var failure *databaseError
	return errors.As(err, &failure) && failure.wasSent && isConnectionLost(err)
}

// hasState reports whether the error's SQLSTATE begins with one of the prefixes.
func hasState(err error, prefixes ...string) bool {
	state := sqlStateOf(err)
	for _, prefix := range prefixes {
		if strings.HasPrefix(state, prefix) {
			return true
		}
	}
	return false
}

func sqlStateOf(err error) string {
	var cause interface{ SQLState() string }
	if errors.As(err, &cause) {
		return cause.SQLState()
	}
	return ""
}
