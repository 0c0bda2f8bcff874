// GORM's own transactions inside of InTx.

package behaviour

import (
	"database/sql"
	"errors"
	"net/http"
	"testing"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"pg-idempotency/idempotency"
)

// runGorm sends a request without a key and one with a key, and expects one order from each.
func runGorm(t *testing.T, level sql.IsolationLevel, work func(*gorm.DB, string) error) {
	orm := must(gorm.Open(postgres.New(postgres.Config{Conn: new(wire).openPgx(t)})))
	db := idempotency.SQL(new(wire).openPgx(t), &sql.TxOptions{Isolation: level})
	for _, hasKey := range []bool{false, true} {
		s := newShop(t, withRules(idempotency.Rules{Atomic: db}))
		s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
			err := db.InTx(r, func(tx *sql.Tx) error {
				session := orm.Session(&gorm.Session{Context: r.Context(), SkipDefaultTransaction: true})
				session.Statement.ConnPool = idempotency.Nested[gorm.ConnPool](tx)
				return work(session, s.key)
			})
			if err != nil {
				t.Error(err)
			}
			created(w, r)
		})
		key := ""
		if hasKey {
			key = s.key
		}
		s.expectOrders(s.post("/", key, ""), 201, 1)
	}
}

func TestGormGetsItsIsolationLevelOrAnError(t *testing.T) {
	levels := []sql.IsolationLevel{
		sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable,
	}
	for _, has := range levels {
		runGorm(t, has, func(session *gorm.DB, sku string) error {
			for _, wants := range levels {
				nothing := func(*gorm.DB) error { return nil }
				err := session.Transaction(nothing, &sql.TxOptions{Isolation: wants})
				if (err != nil) != (wants > has) {
					t.Errorf("asking for %v in %v gave the error %v", wants, has, err)
				}
			}
			return session.Create(&Order{SKU: sku}).Error
		})
	}
}

func TestGormUndoesOnlyItsFailedTransaction(t *testing.T) {
	runGorm(t, sql.LevelDefault, func(session *gorm.DB, sku string) error {
		err := session.Create(&Order{SKU: sku}).Error
		session.Transaction(func(inner *gorm.DB) error {
			return errors.Join(inner.Create(&Order{SKU: sku}).Error, inner.Exec("SELECT 1/0").Error)
		})
		return err
	})
}

func TestGormCanDeferARollback(t *testing.T) {
	runGorm(t, sql.LevelDefault, func(session *gorm.DB, sku string) error {
		inner := session.Begin()
		defer inner.Rollback()
		return errors.Join(inner.Create(&Order{SKU: sku}).Error, inner.Commit().Error)
	})
}
