// Which errors pass, and how often a statement is sent. Each of our statements is safe to repeat.

package idempotency

import (
	"errors"
	"strings"
	"time"
)

const (
	tries             = 4
	pauseBetweenTries = 50 * time.Millisecond
	firstTimeout      = 4 * time.Second
)

// A temporaryError is a failure of our own after which a later retry can succeed.
type temporaryError struct{ error }

// A databaseError comes from the driver.
type databaseError struct {
	cause        error
	wasSent      bool // whether the statement had a connection
	wasDiscarded bool // whether that connection was read-only, so the next try gets another
}

func (e *databaseError) Error() string { return e.cause.Error() }
func (e *databaseError) Unwrap() error { return e.cause }

// withRetries repeats the function after a conflict, or after a lost or discarded connection. The
// function gets the timeout for each of its statements, and no try begins after the limit.
//
// Without Options.DatabaseTimeout, we cannot tell a silent server from a slow one. So the timeout
// is short at first, and once it has been missed, a new connection gets the whole limit.
func (s *store) withRetries(limit time.Duration, try func(time.Duration) error) error {
	began := time.Now()
	timeout := s.timeoutOr(firstTimeout)
	for count := 1; ; count++ {
		err := try(timeout)
		if count == tries || !helpsNow(err) || time.Since(began) >= limit {
			return err
		}
		if errors.Is(err, errNoReply) {
			timeout = s.timeoutOr(limit)
		}
		time.Sleep(time.Duration(count) * pauseBetweenTries)
	}
}

func (s *store) timeoutOr(fallback time.Duration) time.Duration {
	if s.timeout > 0 {
		return s.timeout
	}
	return fallback
}

func helpsNow(err error) bool {
	failure, ok := errors.AsType[*databaseError](err)
	return ok && failure.wasDiscarded ||
		isConnectionLost(err) || hasState(err, "40001", "40P01", "55P03") || haveMoved(err) ||
		wasDeallocated(err)
}

func helpsLater(err error) bool {
	return isConnectionLost(err) || errors.As(err, new(temporaryError)) || wasDeallocated(err) ||
		hasState(err, "40001", "40P01", "55P03", "25P03", "25P04", "25006", "IK001", "53", "57")
}

// isBusy reports a lock, a time limit, or a full server or pool, none of which is an outage.
func isBusy(err error) bool {
	return errors.Is(err, errNoReply) || hasState(err, "55P03", "57014", "53300")
}

// haveMoved reports whether our functions are no longer in the schema where they were.
func haveMoved(err error) bool {
	return hasState(err, "42883", "3F000")
}

// wasDeallocated reports that the session has lost a prepared statement, as through DISCARD ALL.
// The statement has not run, and pgx prepares it again for the next try.
func wasDeallocated(err error) bool {
	return hasState(err, "26000")
}

func isConnectionLost(err error) bool {
	return errors.As(err, new(*databaseError)) && sqlStateOf(err) == "" ||
		hasState(err, "08", "57P0")
}

func mayHaveCommitted(err error) bool {
	failure, ok := errors.AsType[*databaseError](err)
	return ok && failure.wasSent && isConnectionLost(err)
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
