// The application's pool, through which a handler gets the transaction of its key.

package idempotency

import (
	"context"
	"database/sql"
	"net/http"
	"time"
)

// A Database is the value of [Rules.Atomic]. Make one with [SQL] or [Pgx].
type Database interface {
	beginForKey(values *lentValues, keys *store, timeout time.Duration) (*session, error)
}

// DB is a pool of the application, whose transactions have the type Tx. Make it once, and share it
// between [Options.Routes] and your handlers.
type DB[Tx any] struct {
	begin    func(values *lentValues, keys *store, timeout time.Duration) (*session, error)
	transact func(context.Context, func(Tx) error) error // an ordinary transaction
}

func (db *DB[Tx]) beginForKey(
	values *lentValues, keys *store, timeout time.Duration,
) (*session, error) {
	return db.begin(values, keys, timeout)
}

// InTx runs work in a transaction, and undoes its writes if it panics or returns an error, which
// InTx then returns. The function work must close its rows, and must not commit or roll back.
//
// In a protected request on a route with [Rules.Atomic], this is the key's transaction, which
// commits only with a successful response. Parallel calls take turns. The whole request fails after
// a second serialization failure, a call on another DB, a nested call, or a call that has waited 30
// seconds for one other call. After an error response, InTx fails. After a success, and in any
// other request, this is an ordinary transaction, which commits before InTx returns.
//
// The key's transaction stays open after InTx returns, so:
//   - Return or wrap the error of each failed statement. Your own commit or rollback causes a 500.
//   - SET LOCAL lasts until the response, so reset any role that you set.
//   - Deferred constraints are checked only at the end, and READ ONLY fails the request.
//   - Use pg_advisory_xact_lock, because you would release a mutex or a session lock too early.
//   - Above READ COMMITTED, each call sees the snapshot from when the key was claimed.
//   - Other connections cannot see your rows yet, so write emails and jobs to an outbox table.
//   - All calls share now() and temporary tables (see docs/limits.md).
//
// The pool's hooks run when the key is claimed, with the values of that context. Once the client
// has gone, the request fails if no call succeeds for 30 minutes.
//
// InTx takes the request, because a context such as *gin.Context would not lead to the key.
func (db *DB[Tx]) InTx(r *http.Request, work func(Tx) error) error {
	run := func(tx Tx) error { return runWork(func() error { return work(tx) }) }
	if exchange := exchangeOf(r); exchange != nil {
		if t := exchange.transaction.Load(); t != nil {
			err := t.join(r.Context(), db, func(tx any) error { return run(tx.(Tx)) })
			if err != errHasSucceeded {
				return err
			}
		}
	}
	return db.transact(r.Context(), run)
}

// SQL returns the DB for a pool of database/sql, whose driver is pgx or lib/pq. The options apply
// to each transaction, and can be nil. Requests with a key leave one connection of the pool free,
// unless it has only one.
func SQL(pool *sql.DB, options *sql.TxOptions) *DB[*sql.Tx] {
	return &DB[*sql.Tx]{
		begin: func(values *lentValues, keys *store, timeout time.Duration) (*session, error) {
			return beginSQL(values, keys, timeout, pool, options)
		},
		transact: func(ctx context.Context, work func(*sql.Tx) error) error {
			tx, err := pool.BeginTx(ctx, options)
			if err != nil {
				return err
			}
			defer tx.Rollback()
			if err := work(tx); err != nil {
				return err
			}
			return tx.Commit()
		},
	}
}

// Pgx returns the DB for a pgxpool, as in Pgx(pool.Begin). For another isolation level, pass a
// function that calls BeginTx. Go infers the types, so that this module need not import pgx.
//
// A request with a key holds its connection until it responds. So give InTx its own pool, or
// handlers that also read through the pool can deadlock it.
func Pgx[Tx nativeTx[Row, Tag], Row nativeRow, Tag any](
	begin func(context.Context) (Tx, error),
) *DB[Tx] {
	return &DB[Tx]{
		begin: func(values *lentValues, keys *store, timeout time.Duration) (*session, error) {
			return beginPgx[Tx, Row, Tag](values, keys, timeout, begin)
		},
		transact: func(ctx context.Context, work func(Tx) error) error {
			tx, err := begin(ctx)
			if err != nil {
				return err
			}
			defer tx.Rollback(ctx)
			if err := work(tx); err != nil {
				return err
			}
			return tx.Commit(ctx)
		},
	}
}
