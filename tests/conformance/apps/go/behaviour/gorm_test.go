// The features of GORM that stay in the transaction of InTx only if its pool is that *sql.Tx.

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

func TestGormUndoesPreparedStatements(t *testing.T) {
	pool := new(wire).openPgx(t)
	orm := must(gorm.Open(postgres.New(postgres.Config{Conn: pool})))
	db := idempotency.SQL(pool, nil)
	planned := errors.New("planned")
	s := newShop(t, withRules(idempotency.Rules{Atomic: db}))
	order := func(session *gorm.DB) error {
		return session.Session(&gorm.Session{PrepareStmt: true}).Create(&Order{SKU: s.key}).Error
	}
	s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
		err := db.InTx(r, func(tx *sql.Tx) error {
			session := orm.WithContext(r.Context())
			session.Statement.ConnPool = tx
			nested := session.Transaction(func(inner *gorm.DB) error {
				return errors.Join(order(inner), planned)
			})
			expect(t, "error of the nested transaction", nested.Error(), "planned")
			return errors.Join(order(session), planned)
		})
		expect(t, "error of InTx", err.Error(), "planned")
		created(w, r)
	})
	// The first order puts a statement of the pool itself into the cache that all sessions share.
	expect(t, "error of the first order", order(orm), nil)
	s.expectOrders(s.post("/", s.key, ""), 201, 1)
}
