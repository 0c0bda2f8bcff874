// What the services go_atomic, go_atomic_pq and go_atomic_pgxpool add: every route is Atomic, and
// every statement runs in InTx.

package main

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"pg-idempotency/idempotency"
)

var (
	database   idempotency.Database // nil in the services that mark first
	nativePool *pgxpool.Pool
)

// A runner runs a statement in a transaction. Within InTx, the context has it under runnerKey.
type (
	runner    func(statement string, columns []any) error
	runnerKey struct{}
)

func chooseDatabase(dsn string) {
	switch os.Getenv("SERVICE") {
	case "go_atomic", "go_atomic_pq":
		pool.SetMaxOpenConns(5) // keys leave one connection free
		database = idempotency.SQL(pool, nil)
	case "go_atomic_pgxpool":
		config := must(pgxpool.ParseConfig(dsn + " pool_max_conns=4"))
		if applicationTimeout != 0 {
			config.BeforeConnect = setPassword
		}
		nativePool = must(pgxpool.NewWithConfig(context.Background(), config))
		database = idempotency.Pgx(nativePool.Begin)
	}
}

func inTx(r *http.Request, work func(runner) error) error {
	ctx := r.Context()
	if db, isSQL := database.(*idempotency.DB[*sql.Tx]); isSQL {
		return db.InTx(r, func(tx *sql.Tx) error {
			return work(func(statement string, columns []any) error {
				return runOn(ctx, tx, statement, columns)
			})
		})
	}
	return database.(*idempotency.DB[pgx.Tx]).InTx(r, func(tx pgx.Tx) error {
		return work(func(statement string, columns []any) error {
			if columns != nil {
				return tx.QueryRow(ctx, statement).Scan(columns...)
			}
			_, err := tx.Exec(ctx, statement)
			return err
		})
	})
}

func runInTx(r *http.Request, statement string, columns []any) error {
	if run, isInside := r.Context().Value(runnerKey{}).(runner); isInside {
		return run(statement, columns)
	}
	return inTx(r, func(run runner) error { return run(statement, columns) })
}

func transactInTx(r *http.Request, a action, results *[]string) {
	planned := errors.New("planned rollback")
	err := inTx(r, func(run runner) error {
		inside := r.WithContext(context.WithValue(r.Context(), runnerKey{}, run))
		perform(inside, nil, a.Actions, results)
		if a.Do == "rollback" {
			return planned
		}
		return nil
	})
	if err != planned {
		check(err)
	}
}
