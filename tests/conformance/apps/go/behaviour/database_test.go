// What the package sends to PostgreSQL, and what it does without it.

package behaviour

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"pg-idempotency/idempotency"
)

// A tracedPool notes the function of each statement, and can lose its server.
type tracedPool struct {
	calls  lines
	isAway atomic.Bool
}

var ourFunction = regexp.MustCompile(`\.idempotency_(\w+)`)

func (p *tracedPool) TraceQueryStart(
	ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData,
) context.Context {
	if found := ourFunction.FindStringSubmatch(query.SQL); found != nil {
		fmt.Fprint(&p.calls, found[1])
	} else {
		fmt.Fprint(&p.calls, "other")
	}
	return ctx
}

func (*tracedPool) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func newTracedShop(t *testing.T, database string) (*shop, *tracedPool) {
	pool, config := &tracedPool{}, must(pgx.ParseConfig("dbname="+database))
	config.Tracer = pool
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if pool.isAway.Load() {
			return nil, errors.New("PostgreSQL is away")
		}
		return dial(ctx, network, address)
	}
	keys := stdlib.OpenDB(*config)
	keys.SetMaxIdleConns(0) // so each statement has to dial
	return newShopOn(t, keys, idempotency.Options{}), pool
}

func TestEachBodyCostsTwoStatements(t *testing.T) {
	s, pool := newTracedShop(t, "shop")
	s.serveWrapped(created).post("/", s.key, "") // finds the schema, and adds the principal
	jsonOfSize := func(size int) string { return "[]" + strings.Repeat(" ", size-2) }
	for _, body := range []string{"", "a=1", jsonOfSize(1 << 20), jsonOfSize(1<<20 + 1)} {
		earlier := len(pool.calls.with(""))
		s.post("/", fmt.Sprint(s.key, len(body)), body)
		expect(t, "statements", strings.Join(pool.calls.with("")[earlier:], " "), "open close")
	}
}

// A key of format 4 or 5 can have the fingerprint of the SQL-only function, which hashes the bytes
// of very deep JSON.
func TestKeyWithAFingerprintFromPostgreSQLReplays(t *testing.T) {
	s := newShop(t, idempotency.Options{}).serveWrapped(created)
	s.post("/", s.key, "") // adds the principal
	for _, depth := range []int{0, 498, 499, 999, 1000} {
		key := fmt.Sprint(s.key, depth)
		body := strings.Repeat("[", depth) + `{"b": 1.0, "a": -0}` + strings.Repeat("]", depth)
		must(s.keys.Exec(`
			SELECT idempotency.idempotency_close(claim, '{"status": 201, "marked": true}', '')
			FROM idempotency.idempotency_fingerprint('POST', '/', $2::text) AS hash,
				idempotency.idempotency_open(jsonb_build_object(
					'user', 'ann', 'key', $1::text, 'key_format', 'text', 'action', 'POST /',
					'attempt', gen_random_uuid(), 'mark_first', true,
					'fingerprint', encode(hash, 'hex')))`, key, body))
		expect(t, fmt.Sprint("replay at depth ", depth), s.post("/", key, body).isReplay, true)
	}
}

func TestShutdownWaitsUntilTheResponseIsStored(t *testing.T) {
	s, pool := newTracedShop(t, "shop")
	s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
		pool.isAway.Store(true)
		created(w, r)
	})
	expect(t, "status", s.post("/", s.key, "").status, 201)
	pool.isAway.Store(false)
	expect(t, "error of Shutdown", s.once.Shutdown(t.Context()), nil)
	expect(t, "stored responses", len(s.events.with("stored POST / 201")), 1)
	expect(t, "replay", s.post("/", s.key, "").isReplay, true)
}

func TestRequestThatNeverReachedPostgreSQLLeavesNoWorkBehind(t *testing.T) {
	s, pool := newTracedShop(t, "shop")
	s.serveWrapped(created).post("/", "first"+s.key, "")
	pool.isAway.Store(true)
	s.expectProblem(s.post("/", s.key, ""), 503, "service_unavailable")
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	expect(t, "error of Shutdown", s.once.Shutdown(ended), nil)
}

func TestKeysCanUsePgxpool(t *testing.T) {
	pool := must(pgxpool.New(t.Context(), "dbname=shop pool_max_conns=2"))
	t.Cleanup(pool.Close)
	s := newShopOn(t, stdlib.OpenDBFromPool(pool), idempotency.Options{})
	s.serveWrapped(created).expectReplayed("/", "")
}

func TestDatabaseWithoutTheFunctionsSaysHowToInstallThem(t *testing.T) {
	s := newShopOn(t, must(sql.Open("pgx", "dbname=postgres")), idempotency.Options{})
	s.expectProblem(s.serveWrapped(created).post("/", s.key, ""), 500, "internal_error")
	expect(t, "lines", len(s.log.with("migrations/migrate portable")), 1)
}

func TestFunctionsAreFoundAgainInAnotherSchema(t *testing.T) {
	s := newShop(t, idempotency.Options{}).serveWrapped(created)
	s.post("/", s.key, "")
	must(s.keys.Exec("ALTER SCHEMA idempotency RENAME TO moved"))
	s.post("/", s.key, "")
	must(s.keys.Exec("ALTER SCHEMA moved RENAME TO idempotency"))
	expect(t, "replay", s.post("/", s.key, "").isReplay, true)
}

// pgx prepares our statements, and does not notice when a hook of the pool resets the session.
func TestRequestSucceedsAfterTheSessionHasLostItsPreparedStatements(t *testing.T) {
	for _, reset := range []string{"DEALLOCATE ALL", "DISCARD ALL"} {
		t.Run(reset, func(t *testing.T) {
			s := newShop(t, idempotency.Options{})
			s.keys.SetMaxOpenConns(1)
			s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
				must(s.keys.Exec(reset))
				created(w, r)
			})
			for _, key := range []string{s.key + "1", s.key + "2"} {
				expect(t, "status", s.post("/", key, "").status, http.StatusCreated)
				expect(t, "is replay", s.post("/", key, "").isReplay, true)
			}
			expect(t, "runs", s.runs.Load(), 2)
			expect(t, "failures", len(s.events.with("failed")), 0)
		})
	}
}
