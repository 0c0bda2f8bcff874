// How to end a connection of pgx or lib/pq, which database/sql cannot always do. The module imports
// neither driver, so it finds pgx's public methods by name.

package idempotency

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"net"
	"reflect"
	"strings"
	"syscall"
	"time"
)

// timeToCancel is how long a driver gets to end a statement by itself after the deadline.
const timeToCancel = 500 * time.Millisecond

// driverConnectionOf must be called before a statement, because Raw would wait for its end.
func driverConnectionOf(connection *sql.Conn) (raw io.Closer) {
	_ = connection.Raw(func(driverConnection any) error {
		raw, _ = driverConnection.(io.Closer)
		return nil
	})
	return raw
}

func isLibPq(raw any) bool {
	return hasType(raw, "*pq.conn")
}

func usesLibPq(pool *sql.DB) bool {
	return hasType(pool.Driver(), "*pq.Driver")
}

func hasType(value any, name string) bool {
	return value != nil && reflect.TypeOf(value).String() == name
}

// socketOf returns nil unless raw belongs to pgx.
func socketOf(raw any) net.Conn {
	if pgx := pgConnOf(raw); pgx != nil {
		return pgx.Conn()
	}
	return nil
}

// socketFinderOf postpones socketOf, because reflection is slow and only an overdue commit needs
// the socket. The function that it returns is safe during a statement.
func socketFinderOf(connection *sql.Conn) func() net.Conn {
	raw := driverConnectionOf(connection)
	return func() net.Conn { return socketOf(raw) }
}

// hasHostVanished reports whether TCP has given up on the connection.
func hasHostVanished(err error) bool {
	return errors.Is(err, syscall.ETIMEDOUT) || errors.Is(err, syscall.EHOSTUNREACH)
}

// interrupterOf returns a function that ends a running statement. lib/pq needs that, because it
// only asks the server to cancel, and then keeps reading. Its Close is safe during such a read.
func interrupterOf(connection *sql.Conn) func() {
	raw := driverConnectionOf(connection)
	return func() {
		if pgx := pgConnOf(raw); pgx != nil {
			_ = pgx.Conn().Close()
		} else if raw != nil {
			_ = raw.Close()
		}
	}
}

// hasTransactionEnded tells a transaction that is over from a lost connection. The drivers make
// most of these errors themselves, so those have no SQLSTATE, and are never translated.
func hasTransactionEnded(err error) bool {
	switch strings.TrimPrefix(err.Error(), "pq: ") {
	case "tx is closed", "commit unexpectedly resulted in rollback", // pgx
		"unexpected command tag ROLLBACK": // lib/pq
		return true
	}
	return errors.Is(err, sql.ErrTxDone) || hasState(err, "25P01")
}

// destroy closes a connection instead of returning it to its pool.
func destroy(connection *sql.Conn) {
	_ = connection.Raw(func(raw any) error {
		// A connection from pgxpool would otherwise go back there, and after a deadline pgx would
		// wait another 15 seconds for the server to hang up.
		if pgx := pgConnOf(raw); pgx != nil {
			ctx, cancel := context.WithTimeout(context.Background(), timeToCancel)
			defer cancel()
			_ = pgx.Close(ctx)
			_ = pgx.Conn().Close()
		}
		return driver.ErrBadConn
	})
}

// pgConn has the methods of pgx's *pgconn.PgConn that we call.
type pgConn interface {
	Conn() net.Conn
	Close(context.Context) error
}

// pgConnOf returns raw.Conn().PgConn(), or nil if raw belongs to another driver or to a wrapper.
func pgConnOf(raw any) pgConn {
	if raw == nil {
		return nil
	}
	conn := resultOf(reflect.ValueOf(raw).MethodByName("Conn"))
	if conn == nil {
		return nil
	}
	found, _ := resultOf(reflect.ValueOf(conn).MethodByName("PgConn")).(pgConn)
	return found
}

func resultOf(getter reflect.Value) any {
	if !getter.IsValid() || getter.Type().NumIn() != 0 || getter.Type().NumOut() != 1 {
		return nil
	}
	return getter.Call(nil)[0].Interface()
}
