// One transaction with each way to reach PostgreSQL, under each framework.

package behaviour

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/labstack/echo/v4"
	"github.com/lib/pq"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"conformance/orders"
	"pg-idempotency/idempotency"
)

const insertOrder = "INSERT INTO orders (sku) VALUES ($1)"

type Order struct {
	ID  int
	SKU string
}

// A wire dials connections, and counts their round trips: the first read after each write.
type wire struct{ roundTrips atomic.Int32 }

type countedConnection struct {
	net.Conn
	wire      *wire
	hasSpoken atomic.Bool
}

func (w *wire) Dial(network, address string) (net.Conn, error) {
	connection, err := net.Dial(network, address)
	return &countedConnection{Conn: connection, wire: w}, err
}

func (w *wire) DialTimeout(network, address string, _ time.Duration) (net.Conn, error) {
	return w.Dial(network, address)
}

func (w *wire) DialContext(_ context.Context, network, address string) (net.Conn, error) {
	return w.Dial(network, address)
}

func (c *countedConnection) Write(data []byte) (int, error) {
	c.hasSpoken.Store(true)
	return c.Conn.Write(data)
}

func (c *countedConnection) Read(data []byte) (int, error) {
	count, err := c.Conn.Read(data)
	if c.hasSpoken.Swap(false) {
		c.wire.roundTrips.Add(1)
	}
	return count, err
}

func (w *wire) openPgx(t *testing.T) *sql.DB {
	config := must(pgx.ParseConfig("dbname=shop"))
	config.DialFunc = w.DialContext
	never := func(context.Context, stdlib.ShouldPingParams) bool { return false }
	pool := stdlib.OpenDB(*config, stdlib.OptionShouldPing(never))
	t.Cleanup(func() { pool.Close() })
	return pool
}

type (
	placeOrder = func(r *http.Request, sku string) error
	dataLayer  func(*testing.T, *wire) (idempotency.Database, placeOrder)
)

func withPq(settings string) dataLayer {
	return func(t *testing.T, w *wire) (idempotency.Database, placeOrder) {
		connector := must(pq.NewConnector("dbname=shop sslmode=disable " + settings))
		connector.Dialer(w)
		pool := sql.OpenDB(connector)
		t.Cleanup(func() { pool.Close() })
		db := idempotency.SQL(pool, nil)
		return db, func(r *http.Request, sku string) error {
			err := db.InTx(r, func(tx *sql.Tx) error {
				_, err := tx.ExecContext(r.Context(), "INSERT INTO orders (sku) VALUES ($1)", sku)
				return err
			})
			return err
		}
	}
}

func withPgxpool(t *testing.T, w *wire) (idempotency.Database, placeOrder) {
	config := must(pgxpool.ParseConfig("dbname=shop pool_max_conns=1"))
	config.ConnConfig.DialFunc = w.DialContext
	config.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	pool := must(pgxpool.NewWithConfig(context.Background(), config))
	t.Cleanup(pool.Close)
	db := idempotency.Pgx(pool.Begin)
	return db, func(r *http.Request, sku string) error {
		return db.InTx(r, func(tx pgx.Tx) error {
			_, err := tx.Exec(r.Context(), insertOrder, sku)
			return err
		})
	}
}

func withSqlc(t *testing.T, w *wire) (idempotency.Database, placeOrder) {
	pool := w.openPgx(t)
	db, queries := idempotency.SQL(pool, nil), orders.New(pool)
	return db, func(r *http.Request, sku string) error {
		return db.InTx(r, func(tx *sql.Tx) error {
			_, err := queries.WithTx(tx).CreateOrder(r.Context(), sku)
			return err
		})
	}
}

func withGorm(t *testing.T, w *wire) (idempotency.Database, placeOrder) {
	orm := must(gorm.Open(postgres.New(postgres.Config{Conn: w.openPgx(t)})))
	db := idempotency.SQL(w.openPgx(t), nil)
	return db, func(r *http.Request, sku string) error {
		return db.InTx(r, func(tx *sql.Tx) error {
			session := orm.WithContext(r.Context())
			session.Statement.ConnPool = tx
			return session.Create(&Order{SKU: sku}).Error
		})
	}
}

var dataLayers = map[string]struct {
	open       dataLayer
	roundTrips []int32 // without a key, with one, and for the replay, as in tests/bench/results
}{
	"pq":        {withPq(""), []int32{4, 9, 4}},
	"pq binary": {withPq("binary_parameters=yes"), []int32{3, 6, 3}},
	"pgxpool":   {withPgxpool, []int32{3, 6, 3}},
	"sqlc":      {withSqlc, []int32{3, 6, 3}},
	"GORM":      {withGorm, []int32{3, 6, 3}},
}

// Each of these routers responds with the status that the handler returns.
var routers = map[string]func(*idempotency.AtMostOnce, func(*http.Request) int) http.Handler{
	"http": func(once *idempotency.AtMostOnce, handle func(*http.Request) int) http.Handler {
		return once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(handle(r))
		}))
	},
	"Gin": func(once *idempotency.AtMostOnce, handle func(*http.Request) int) http.Handler {
		gin.SetMode(gin.ReleaseMode)
		router := gin.New()
		router.Use(func(c *gin.Context) {
			if !once.Claim(c.Writer, c.Request, c.GetHeader("User")) {
				c.Abort()
			}
		})
		router.Any("/orders", func(c *gin.Context) { c.Status(handle(c.Request)) })
		return router
	},
	"Echo": func(once *idempotency.AtMostOnce, handle func(*http.Request) int) http.Handler {
		router := echo.New()
		router.Any("/orders", func(c echo.Context) error {
			if !once.Claim(c.Response(), c.Request(), c.Request().Header.Get("User")) {
				return nil
			}
			if status := handle(c.Request()); status >= 400 {
				return echo.NewHTTPError(status)
			}
			return c.NoContent(201)
		})
		return router
	},
}

func withRules(rules idempotency.Rules) idempotency.Options {
	return idempotency.Options{
		Routes:          func(*http.Request) idempotency.Rules { return rules },
		DatabaseTimeout: time.Minute, // a slow machine must not cause a second try
	}
}

// serveOrders places an order whose sku is the shop's key, and responds with the header Status.
func (s *shop) serveOrders(router string, place placeOrder) *shop {
	return s.serve(s.once.WrapServer(routers[router](s.once, func(r *http.Request) int {
		expect(s.T, "error", place(r, s.key), nil)
		status, _ := strconv.Atoi(r.Header.Get("Status"))
		return max(status, 201)
	})))
}

func (s *shop) orders() (count int) {
	row := s.keys.QueryRow("SELECT count(*) FROM orders WHERE sku = $1", s.key)
	expect(s.T, "error", row.Scan(&count), nil)
	return count
}

func (s *shop) expectOrders(got response, status, orders int) {
	s.Helper()
	expect(s.T, "status and orders", []int{got.status, s.orders()}, []int{status, orders})
}

func TestOnlyASuccessCommitsItsOrder(t *testing.T) {
	for name, layer := range dataLayers {
		for router := range routers {
			t.Run(name+" under "+router, func(t *testing.T) {
				db, place := layer.open(t, &wire{})
				s := newShop(t, withRules(idempotency.Rules{Atomic: db})).serveOrders(router, place)
				s.expectOrders(s.post("/orders", s.key+"2", "", "Status", "422"), 422, 0)
				s.expectOrders(s.post("/orders", s.key+"2", ""), 422, 0)
				s.expectOrders(s.post("/orders", s.key, "", "Status", "502"), 502, 0)
				s.expectOrders(s.post("/orders", s.key, ""), 201, 1)
				expect(t, "replay", s.post("/orders", s.key, "").isReplay, true)
				s.expectOrders(s.post("/orders", "", "", "Status", "502"), 502, 2)
				expect(t, "log", len(s.log.with("")), 0)
			})
		}
	}
}

func TestRoundTripsOfOneTransaction(t *testing.T) {
	for name, layer := range dataLayers {
		t.Run(name, func(t *testing.T) {
			var w wire
			db, place := layer.open(t, &w)
			s := newShopOn(t, w.openPgx(t), withRules(idempotency.Rules{Atomic: db}))
			s.serveOrders("http", place).post("/orders", s.key+"warm-up", "")
			var counts []int32
			for _, key := range []string{"", s.key, s.key} {
				w.roundTrips.Store(0)
				expect(t, "status", s.post("/orders", key, "").status, 201)
				counts = append(counts, w.roundTrips.Load())
			}
			expect(t, "round trips", counts, layer.roundTrips)
		})
	}
}

func TestRouteCanRequireAKeyAndSetItsLife(t *testing.T) {
	db, place := withSqlc(t, &wire{})
	var options idempotency.Options
	options.Routes = func(r *http.Request) idempotency.Rules {
		if r.URL.Path == "/orders" {
			return idempotency.Rules{Atomic: db, TTL: 72 * time.Hour}
		}
		return idempotency.Rules{}
	}
	options.KeyRequired = func(r *http.Request) bool { return r.URL.Path == "/orders" }
	markingFirst := withRules(idempotency.Rules{TTL: 72 * time.Hour})
	markingFirst.KeyRequired = options.KeyRequired
	for mode, options := range []idempotency.Options{options, markingFirst} {
		for router := range routers {
			t.Run(fmt.Sprint(router, mode), func(t *testing.T) {
				s := newShop(t, options).serveOrders(router, place)
				s.expectProblem(s.post("/orders", "", ""), 400, "validation_failed")
				s.expectOrders(s.post("/orders", "", "", "User", ""), 201, 1)
				s.expectOrders(s.post("/orders", s.key, ""), 201, 2)
				read := s.request("/orders", "", "")
				read.Method = "GET"
				sent := must(http.DefaultClient.Do(read))
				defer sent.Body.Close()
				expect(t, "status of a GET", sent.StatusCode, 201)

				var hours int
				s.keys.QueryRow(`SELECT (extract(epoch FROM expires_at - created_at) / 3600)::int
					FROM idempotency.idempotency_keys
					WHERE key = idempotency.idempotency_key($1::text)`, s.key).Scan(&hours)
				expect(t, "hours", hours, 72)
			})
		}
	}
}

func TestExcludedRouteNeedsNoKey(t *testing.T) {
	options := withRules(idempotency.Rules{Exclude: true})
	options.KeyRequired = func(*http.Request) bool { return true }
	s := newShop(t, options)
	expect(t, "status", s.serveWrapped(created).post("/", "", "").status, 201)
}

func TestRoutesGetsNoRequestWithoutAKey(t *testing.T) {
	s := newShop(t, idempotency.Options{Routes: func(*http.Request) idempotency.Rules {
		t.Error("Routes was called")
		return idempotency.Rules{}
	}})
	expect(t, "status", s.serveWrapped(created).post("/", "", "").status, 201)
}
