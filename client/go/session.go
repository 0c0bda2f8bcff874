// An open transaction of database/sql or pgx, and the deadlines of our own statements in it.

package idempotency

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"
)

// A session hides the difference between the two APIs. Call its statements through within.
type session struct {
	tx               any // for the handler
	queryRow         func(ctx context.Context, statement string, arguments ...any) nativeRow
	exec             func(ctx context.Context, statement string) error
	commit, rollback func(context.Context) error

	socket    func() net.Conn // returns nil unless the driver is pgx
	interrupt func()          // closes the socket, even during a statement
	release   func()          // returns the connection, unless the end of the transaction does that

	values                context.Context // of the request
	log                   logger
	usesLibPq             bool
	isDiscarded, isSilent bool
}

// lentValues is a context without an end, which has the request's values only during the claim.
// Later statements can outlive the router, which then gives its own values to another request.
type lentValues struct {
	context.Context
	areGone atomic.Bool
}

func (v *lentValues) Value(key any) any {
	if v.areGone.Load() {
		return nil
	}
	return v.Context.Value(key)
}

type nativeRow interface{ Scan(...any) error }

// nativeTx has the methods of pgx.Tx that we call.
type nativeTx[Row nativeRow, Tag any] interface {
	QueryRow(context.Context, string, ...any) Row
	Exec(context.Context, string, ...any) (Tag, error)
	Commit(context.Context) error
	Rollback(context.Context) error
}

func beginSQL(
	values *lentValues, keys *store, timeout time.Duration, pool *sql.DB, options *sql.TxOptions,
) (*session, error) {
	leaveSeat := keys.seats.take(pool, timeout)
	if leaveSeat == nil {
		return nil, withAdviceAboutPool(&databaseError{cause: noConnectionWithin(timeout)})
	}
	from := connections{pool: pool, log: keys.connections.log}
	connection, err := from.takeOrReconnect(values, timeout)
	if err != nil {
		leaveSeat()
		return nil, withAdviceAboutPool(err)
	}
	s := &session{values: values, log: from.log, usesLibPq: usesLibPq(pool)}
	s.socket, s.interrupt = socketFinderOf(connection), interrupterOf(connection)
	s.release = func() {
		if s.isDiscarded {
			destroy(connection)
		}
		_ = connection.Close()
		leaveSeat()
		if s.isSilent {
			from.discardIdle(errNoReply)
		}
	}
	var tx *sql.Tx
	err = s.within(timeout, func(context.Context) (err error) {
		// database/sql would roll back when the context ends, so only interrupt limits this.
		tx, err = connection.BeginTx(s.values, options)
		return err
	})
	if hasState(err, "0A000") { // a standby refuses lib/pq's BEGIN READ WRITE
		err = s.leaveReadOnly(&keys.connections, err)
	}
	if err != nil {
		s.release()
		return nil, err
	}
	s.tx = tx
	s.queryRow = func(ctx context.Context, statement string, arguments ...any) nativeRow {
		return tx.QueryRowContext(ctx, statement, arguments...)
	}
	s.exec = func(ctx context.Context, statement string) error {
		_, err := tx.ExecContext(ctx, statement)
		return err
	}
	s.commit = func(context.Context) error { return tx.Commit() }
	s.rollback = func(context.Context) error { return tx.Rollback() }
	return s, nil
}

func beginPgx[Tx nativeTx[Row, Tag], Row nativeRow, Tag any](
	values *lentValues, keys *store, timeout time.Duration, begin func(context.Context) (Tx, error),
) (*session, error) {
	s := &session{values: values, log: keys.connections.log, release: func() {}}
	s.interrupt = func() {}
	ctx, cancel := context.WithTimeout(s.values, timeout)
	defer cancel()
	tx, err := begin(ctx)
	if err != nil && ctx.Err() != nil {
		err = withAdviceAboutPool(noConnectionWithin(timeout))
		s.log.warn(err.Error())
		return nil, &databaseError{cause: err}
	} else if err != nil {
		return nil, s.failureOf(err)
	}
	socket := socketOf(tx)
	s.socket = func() net.Conn { return socket }
	if socket != nil {
		s.interrupt = func() { _ = socket.Close() }
	}
	s.tx, s.commit, s.rollback = tx, tx.Commit, tx.Rollback
	s.queryRow = func(ctx context.Context, statement string, arguments ...any) nativeRow {
		return tx.QueryRow(ctx, statement, arguments...)
	}
	s.exec = func(ctx context.Context, statement string) error {
		_, err := tx.Exec(ctx, statement)
		return err
	}
	return s, nil
}

const adviceAboutPool = "If handlers also use the pool outside of InTx, give InTx its own pool"

func withAdviceAboutPool(err error) error {
	if errors.Is(err, errNoReply) {
		return fmt.Errorf("%w. %s", err, adviceAboutPool)
	}
	return err
}

var errEndedByHandler = errors.New("the key's transaction has ended early. " +
	"The function in InTx must not commit or roll back")

// within discards the connection if the statement misses its deadline.
func (s *session) within(limit time.Duration, statement func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(s.values, limit)
	defer cancel()
	interruption := time.AfterFunc(limit+timeToCancel, s.interrupt)
	err := statement(ctx)
	if !interruption.Stop() {
		s.isDiscarded = true
	}
	if err != nil && ctx.Err() != nil && !hasTransactionEnded(err) {
		err = fmt.Errorf("%w: waited %v", errNoReply, limit)
	}
	return s.failureOf(err)
}

func (s *session) awaitCommit(probeAt time.Time) error {
	commit := func() error { return s.commit(s.values) }
	return s.failureOf(awaitCommit(s.socket, probeAt, silenceForRows, commit))
}

func (s *session) failureOf(err error) error {
	switch {
	case err == nil:
		return nil
	case hasTransactionEnded(err):
		return errEndedByHandler
	case errors.Is(err, errNoReply):
		s.isSilent = true
		s.discard()
	}
	failure := &databaseError{cause: err, wasSent: true}
	if isConnectionLost(failure) {
		s.log.warn("lost a connection to PostgreSQL: " + err.Error())
	}
	return failure
}

func (s *session) discard() {
	s.isDiscarded = true
	s.interrupt()
}

// leaveReadOnly returns an error that gives a 503, unless another connection can be tried.
func (s *session) leaveReadOnly(keys *connections, cause error) error {
	if !keys.mayDiscardReadOnly() {
		return temporaryError{cause}
	}
	s.log.warn("discarding a connection, because its server is read-only")
	s.discard()
	return &databaseError{cause: temporaryError{cause}, wasDiscarded: true}
}

// end rolls back unless the transaction has committed, and gives up the connection.
func (s *session) end(limit time.Duration) {
	err := s.within(limit, s.rollback)
	if err != nil && err != errEndedByHandler {
		s.isDiscarded = true
	}
	s.release()
}
