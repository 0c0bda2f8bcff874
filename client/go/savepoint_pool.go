// Lets GORM work in the transaction of InTx.

package idempotency

import (
	"context"
	"database/sql"
	"fmt"
)

// Nested returns tx as a connection pool for GORM, whose transactions become savepoints. Pool has
// to be gorm.ConnPool, which is a type parameter so that this module need not import GORM:
//
//	session.Statement.ConnPool = idempotency.Nested[gorm.ConnPool](tx)
//
// A savepoint cannot change the isolation level, so beginning a transaction fails if it asks for a
// stricter level than tx has. Given tx itself, GORM would ignore that level.
//
// Do not derive a session with PrepareStmt from this one, because GORM would give it its own pool.
func Nested[Pool any](tx *sql.Tx) Pool {
	return any(&savepointPool[Pool]{tx}).(Pool)
}

// statements is a *sql.Tx without Commit and Rollback, by which GORM recognizes a transaction.
type statements interface {
	PrepareContext(context.Context, string) (*sql.Stmt, error)
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
	QueryRowContext(context.Context, string, ...any) *sql.Row
}

type savepointPool[Pool any] struct{ statements }

func (p *savepointPool[Pool]) BeginTx(ctx context.Context, options *sql.TxOptions) (Pool, error) {
	var none Pool
	if options != nil && options.Isolation > sql.LevelReadCommitted {
		if err := p.requireIsolation(ctx, options.Isolation); err != nil {
			return none, err
		}
	}
	if _, err := p.ExecContext(ctx, "SAVEPOINT pg_idempotency_nested"); err != nil {
		return none, err
	}
	return any(&savepointTx{statements: p.statements, ctx: ctx}).(Pool), nil
}

func (p *savepointPool[Pool]) requireIsolation(ctx context.Context, want sql.IsolationLevel) error {
	var level string
	if err := p.QueryRowContext(ctx, "SHOW transaction_isolation").Scan(&level); err != nil {
		return err
	}
	if level == "serializable" || level == "repeatable read" && want <= sql.LevelSnapshot {
		return nil
	}
	return fmt.Errorf("idempotency: the transaction of InTx is %s, but GORM asks for %v. "+
		"Pass that level to idempotency.SQL", level, want)
}

type savepointTx struct {
	statements
	ctx    context.Context
	isDone bool // a deferred Rollback follows Commit, and must not reach another savepoint
}

func (s *savepointTx) Commit() error {
	return s.end("RELEASE pg_idempotency_nested")
}

func (s *savepointTx) Rollback() error {
	return s.end("ROLLBACK TO pg_idempotency_nested; RELEASE pg_idempotency_nested")
}

func (s *savepointTx) end(command string) error {
	if s.isDone {
		return sql.ErrTxDone
	}
	// A write whose context has expired still has to be undone.
	_, err := s.ExecContext(context.WithoutCancel(s.ctx), command)
	s.isDone = err == nil
	return err
}
