// One transaction among what real handlers have: tenants, small pools, goroutines and loops.

package behaviour

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"pg-idempotency/idempotency"
)

type tenantKey struct{}

// poolForTenants has one connection, whose setting follows the context's tenant if there is one.
func poolForTenants(t *testing.T, setting string) *pgxpool.Pool {
	config := must(pgxpool.ParseConfig("dbname=shop pool_max_conns=1"))
	config.PrepareConn = func(ctx context.Context, connection *pgx.Conn) (bool, error) {
		tenant, isKnown := ctx.Value(tenantKey{}).(string)
		if !isKnown {
			return true, nil
		}
		_, err := connection.Exec(ctx, "SELECT set_config($1, $2, false)", setting, tenant)
		return true, err
	}
	pool := must(pgxpool.NewWithConfig(t.Context(), config))
	t.Cleanup(pool.Close)
	return pool
}

func (s *shop) serveTenants(handler http.HandlerFunc) *shop {
	return s.serve(s.once.WrapServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx := context.WithValue(r.Context(), tenantKey{}, r.Header.Get("Tenant"))
		s.once.Wrap(handler).ServeHTTP(w, r.WithContext(ctx))
	})))
}

func TestKeyKeepsTheTenantThatAHookOfThePoolChooses(t *testing.T) {
	const query = "SELECT current_setting('app.tenant')"
	var tenant string
	pool := poolForTenants(t, "app.tenant")
	native := idempotency.Pgx(pool.Begin)
	standard := idempotency.SQL(stdlib.OpenDBFromPool(pool), nil)
	for db, read := range map[idempotency.Database]func(*http.Request) error{
		native: func(r *http.Request) error {
			return native.InTx(r, func(tx pgx.Tx) error {
				return tx.QueryRow(r.Context(), query).Scan(&tenant)
			})
		},
		standard: func(r *http.Request) error {
			return standard.InTx(r, func(tx *sql.Tx) error {
				return tx.QueryRow(query).Scan(&tenant)
			})
		},
	} {
		s := newShop(t, withRules(idempotency.Rules{Atomic: db}))
		s.serveTenants(func(w http.ResponseWriter, r *http.Request) {
			expect(t, "error", read(r), nil)
			created(w, r)
		})
		s.post("/", "", "", "Tenant", "a")
		expect(t, "status", s.post("/", s.key, "", "Tenant", "b").status, 201)
		expect(t, "tenant", tenant, "b")
	}
}

func TestPoolForKeysCanHaveTheHookOfTheApplication(t *testing.T) {
	s := newShopOn(t, stdlib.OpenDBFromPool(poolForTenants(t, "role")), idempotency.Options{})
	s.serveTenants(created)
	for _, isReplay := range []bool{false, true} {
		got := s.post("/", s.key, "", "Tenant", "pg_monitor") // that role may not use a key
		expect(t, "response", []any{got.status, got.isReplay}, []any{201, isReplay})
	}
}

func TestLogNamesTheRoleThatAHookChooses(t *testing.T) {
	db := idempotency.Pgx(poolForTenants(t, "role").Begin)
	s := newShop(t, withRules(idempotency.Rules{Atomic: db})).serveTenants(created)
	must(s.keys.Exec(`CREATE ROLE "Tenant A"`))
	expect(t, "status", s.post("/", s.key, "", "Tenant", "Tenant A").status, 500)
	grant := regexp.MustCompile(`SELECT .*?;`).FindString(strings.Join(s.log.with(""), ""))
	must(s.keys.Exec(grant))
	expect(t, grant, s.post("/", s.key, "", "Tenant", "Tenant A").status, 201)
}

// A plainConnector hides a connection's optional methods, so database/sql prepares each statement.
type plainConnector struct{ driver.Connector }

func (c plainConnector) Connect(ctx context.Context) (driver.Conn, error) {
	connection, err := c.Connector.Connect(ctx)
	return struct{ driver.Conn }{connection}, err
}

func TestManyCallsWorkBehindAWrappedDriver(t *testing.T) {
	pool := sql.OpenDB(plainConnector{must(pq.NewConnector("dbname=shop sslmode=disable"))})
	defer pool.Close()
	db := idempotency.SQL(pool, nil)
	s := newShop(t, withRules(idempotency.Rules{Atomic: db}))
	s.serveOrders("http", func(r *http.Request, sku string) error {
		insert := func(tx *sql.Tx) error {
			_, err := tx.Exec(insertOrder, sku)
			return err
		}
		return errors.Join(db.InTx(r, insert), db.InTx(r, insert), db.InTx(r, insert))
	})
	s.expectOrders(s.post("/", s.key, ""), 201, 3)
}

func TestGormSellsASeatToOneOfTwoBuyers(t *testing.T) {
	orm := must(gorm.Open(postgres.New(postgres.Config{Conn: new(wire).openPgx(t)})))
	pool := new(wire).openPgx(t)
	db := idempotency.SQL(pool, &sql.TxOptions{Isolation: sql.LevelSerializable})
	for _, key := range []string{"", "seat"} {
		var looking, buyers sync.WaitGroup
		looking.Add(2)
		s := newShop(t, withRules(idempotency.Rules{Atomic: db}))
		sell := func(session *gorm.DB) error {
			var sold int64
			err := session.Model(&Order{}).Where("sku = ?", s.key).Count(&sold).Error
			looking.Done()
			looking.Wait()
			if err != nil || sold > 0 {
				return errors.Join(err, errors.New("no seat"))
			}
			return session.Create(&Order{SKU: s.key}).Error
		}
		s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
			err := db.InTx(r, func(tx *sql.Tx) error {
				session := orm.WithContext(r.Context())
				session.Statement.ConnPool = tx
				return session.Transaction(sell)
			})
			if err != nil {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			created(w, r)
		})
		var successes atomic.Int32
		for _, buyer := range []string{"ann", "bob"} {
			buyers.Go(func() {
				if s.post("/", key, "", "User", buyer).status == http.StatusCreated {
					successes.Add(1)
				}
			})
		}
		buyers.Wait()
		expect(t, "successes and seats", []int{int(successes.Load()), s.orders()}, []int{1, 1})
	}
}

// A lateReader counts the hooks and statements that still see the tenant after the handler.
type lateReader struct {
	hasReturned atomic.Bool
	reads       atomic.Int32
}

func (l *lateReader) read(ctx context.Context, _ *pgx.Conn) error {
	if l.hasReturned.Load() && ctx.Value(tenantKey{}) != nil {
		l.reads.Add(1)
	}
	return nil
}

func (l *lateReader) TraceQueryStart(
	ctx context.Context, connection *pgx.Conn, _ pgx.TraceQueryStartData,
) context.Context {
	l.read(ctx, connection)
	return ctx
}

func (*lateReader) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// By then, Gin, Echo and chi have given their part of those values to another request.
func TestDriverGetsNoValuesOfTheRequestAfterItsHandler(t *testing.T) {
	late := new(lateReader)
	config := must(pgx.ParseConfig("dbname=shop"))
	config.Tracer = late
	pool := stdlib.OpenDB(*config, stdlib.OptionResetSession(late.read))
	defer pool.Close()
	for _, rules := range []idempotency.Rules{{}, {Atomic: idempotency.SQL(pool, nil)}} {
		late.hasReturned.Store(false)
		s := newShopOn(t, pool, withRules(rules))
		s.serveTenants(func(w http.ResponseWriter, r *http.Request) {
			created(w, r)
			late.hasReturned.Store(true)
		})
		expect(t, "status", s.post("/", s.key, "", "Tenant", "a").status, 201)
		expect(t, "late reads", late.reads.Swap(0), int32(0))
	}
}

// postAtOnce returns the number of successes.
func (s *shop) postAtOnce(paths ...string) int32 {
	var requests sync.WaitGroup
	var successes atomic.Int32
	for _, path := range paths {
		requests.Go(func() {
			if s.post(path, s.key+path, "").status == 201 {
				successes.Add(1)
			}
		})
	}
	requests.Wait()
	return successes.Load()
}

func TestKeysLeaveAConnectionForReadsThroughThePool(t *testing.T) {
	pool := new(wire).openPgx(t)
	pool.SetMaxOpenConns(2)
	databases := []idempotency.Database{idempotency.SQL(pool, nil), idempotency.SQL(pool, nil)}
	var claims atomic.Int32
	s := newShop(t, idempotency.Options{Routes: func(*http.Request) idempotency.Rules {
		return idempotency.Rules{Atomic: databases[claims.Add(1)%2]}
	}})
	s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 20*time.Second)
		defer cancel()
		for range 10 { // meanwhile, other requests ask for a connection
			if _, err := pool.ExecContext(ctx, "SELECT pg_sleep(0.005)"); err != nil {
				w.WriteHeader(500)
			}
		}
		created(w, r)
	})
	expect(t, "successes", s.postAtOnce("/a", "/b", "/c", "/d", "/e", "/f"), 6)
}

func TestPoolOfOneConnectionServesKeys(t *testing.T) {
	s := newAtomicShop(t)
	s.pool.SetMaxOpenConns(1)
	s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
		expect(t, "error", s.order(r, nothingMore), nil)
		created(w, r)
	})
	expect(t, "successes", s.postAtOnce("/a", "/b", "/c"), 3)
}

func TestLogNamesAnExhaustedPool(t *testing.T) {
	for _, name := range []string{"pgxpool", "sqlc"} {
		t.Run(name, func(t *testing.T) {
			pool := must(pgxpool.New(t.Context(), "dbname=shop pool_max_conns=1"))
			defer pool.Close()
			defer must(pool.Acquire(t.Context())).Release()
			options := withRules(idempotency.Rules{Atomic: idempotency.Pgx(pool.Begin)})
			if name == "sqlc" {
				db := idempotency.SQL(stdlib.OpenDBFromPool(pool), nil)
				options = withRules(idempotency.Rules{Atomic: db})
			}
			options.DatabaseTimeout = 200 * time.Millisecond
			s := newShop(t, options).serveWrapped(created)
			// On a slow machine, the pool for keys can miss that timeout first.
			for tries := 0; tries < 20 && len(s.log.with("give InTx its own pool")) == 0; tries++ {
				s.expectProblem(s.post("/", s.key, ""), 503, "service_unavailable")
			}
			expect(t, "has advice", len(s.log.with("give InTx its own pool")) > 0, true)
		})
	}
}

func TestInTxAfterTheResponseWritesOnlyAfterASuccess(t *testing.T) {
	for status, orders := range map[int]int{201: 2, 422: 0, 500: 0} {
		s, requests := newAtomicShop(t), make(chan *http.Request, 1)
		s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
			s.order(r, nothingMore)
			w.WriteHeader(status)
			requests <- r.WithContext(context.WithoutCancel(r.Context()))
		})
		got := s.post("/", s.key, "")
		expect(t, "refused", s.order(<-requests, nothingMore) != nil, orders == 0)
		s.expectOrders(got, status, orders)
	}
}

func TestCallOnAnotherDBFailsTheRequestOrFollowsItsCommit(t *testing.T) {
	s, done := newAtomicShop(t), make(chan error)
	other := atomicShop{s.shop, s.pool, idempotency.SQL(s.pool, nil)}
	release := s.holdCommits("orders")
	s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
		s.order(r, nothingMore)
		created(w, r)
		if r.URL.Path == "/at-once" {
			other.order(r, nothingMore)
			return
		}
		detached := r.WithContext(context.WithoutCancel(r.Context()))
		go func() {
			for s.count("pg_locks WHERE locktype = 'advisory' AND NOT granted") == 0 {
				time.Sleep(10 * time.Millisecond)
			}
			time.AfterFunc(100*time.Millisecond, release) // usually after the call has begun
			done <- other.order(detached, nothingMore)
		}()
	})
	s.expectOrders(s.post("/at-once", s.key, ""), 500, 0)
	s.expectLogged("another DB")
	got := s.post("/", s.key, "")
	expect(t, "error", <-done, nil)
	s.expectOrders(got, 201, 2)
}

func TestManyCallsHoldFewLocksAndCanBeUndone(t *testing.T) {
	for status, orders := range map[int]int{201: 150, 422: 0} {
		s := newAtomicShop(t)
		s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
			for range 150 {
				s.order(r, nothingMore)
				s.order(r, func(*sql.Tx) error { return errors.New("planned") })
			}
			expect(t, "few locks", s.count("pg_locks WHERE locktype = 'transactionid'") < 10, true)
			w.WriteHeader(status)
		})
		s.expectOrders(s.post("/", s.key, ""), status, orders)
	}
}

func TestSerializationFailureEndsALoopOfRetries(t *testing.T) {
	s := newAtomicShop(t)
	conflict, tries := &pgconn.PgError{Code: "40001"}, 0
	s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
		for err := error(conflict); errors.Is(err, conflict) && tries < 100; tries++ {
			err = s.order(r, func(*sql.Tx) error { return conflict })
		}
		created(w, r)
	})
	s.expectOrders(s.post("/", s.key, ""), 503, 0)
	expect(t, "tries", tries, 3)
}

func TestHandlerCanGoOnAfterOneSerializationFailure(t *testing.T) {
	s := newAtomicShop(t)
	s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
		s.order(r, func(*sql.Tx) error { return &pgconn.PgError{Code: "40001"} })
		s.order(r, nothingMore)
		created(w, r)
	})
	s.expectOrders(s.post("/", s.key, ""), 201, 1)
}

func TestParallelCallsTakeTurns(t *testing.T) {
	s := newAtomicShop(t)
	s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
		var calls sync.WaitGroup
		for _, err := range []error{nil, errors.New("planned"), nil, nil, errors.New("planned")} {
			calls.Go(func() {
				expect(t, "error", s.order(r, func(tx *sql.Tx) error {
					must(tx.Exec("SELECT pg_sleep(0.02)"))
					return err
				}), err)
			})
		}
		calls.Wait()
		created(w, r)
	})
	s.expectOrders(s.post("/", s.key, ""), 201, 3)
}

func TestCallWhoseContextHasEndedWritesNothing(t *testing.T) {
	s := newAtomicShop(t)
	s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancel(r.Context())
		s.order(r, nothingMore)
		s.order(r.WithContext(ctx), func(*sql.Tx) error { cancel(); return nil })
		created(w, r)
	})
	s.expectOrders(s.post("/", "", ""), 201, 1)
	s.expectOrders(s.post("/", s.key, ""), 201, 2)
}
