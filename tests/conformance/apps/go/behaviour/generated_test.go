// Runs generated handlers in one transaction, with and without a key, and compares the results.
// GENERATED_SEEDS=17:18 runs only the handler of seed 17, and GENERATED_SEEDS=0:5000 runs many.

package behaviour

import (
	"cmp"
	"context"
	cryptorand "crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"pg-idempotency/idempotency"
)

// A step is a piece of a handler. Most steps begin with a row of their own, which call writes.
type step func(*handlerRun) error

// ordinarySteps must give a success the same rows with and without a key.
var ordinarySteps = map[string]step{
	"insert":    statement("SELECT"),
	"count":     statement("INSERT INTO notes SELECT 'saw ' || count(*) FROM notes"),
	"update":    statement("UPDATE notes SET name = name || '+'"),
	"delete":    statement("DELETE FROM notes WHERE name LIKE 'insert%'"),
	"savepoint": statement("SAVEPOINT own; DELETE FROM notes; ROLLBACK TO own"),
	"sql_error": statement("SELECT 1 / 0"),
	"go_error": func(h *handlerRun) error {
		return h.call(h.request, func(execute) error { return errors.New("declined") })
	},
	"recovered_panic": func(h *handlerRun) (err error) {
		defer func() { err = fmt.Errorf("%v", recover()) }()
		return h.call(h.request, func(execute) error { panic("planned") })
	},
	"cancelled_call": func(h *handlerRun) error {
		ctx, cancel := context.WithCancel(h.request.Context())
		defer cancel()
		return h.call(h.request.WithContext(ctx), func(execute) error { cancel(); return nil })
	},
	"parallel_calls": func(h *handlerRun) error {
		slow, results := statement("SELECT pg_sleep(0.002)"), make(chan error)
		for range 3 {
			go func() { results <- slow(h) }()
		}
		return errors.Join(<-results, <-results, <-results)
	},
	"many_calls": func(h *handlerRun) error { // their locks must not pile up in the server
		for range 12 {
			if err := statement("SELECT")(h); err != nil {
				return err
			}
		}
		return statement(`INSERT INTO notes SELECT 'few locks: ' || (count(*) < 8) FROM pg_locks
			WHERE pid = pg_backend_pid() AND locktype = 'transactionid'`)(h)
	},
	"call_after_the_response": func(h *handlerRun) error {
		detached := h.request.WithContext(context.WithoutCancel(h.request.Context()))
		h.background.Go(func() {
			<-h.answered
			h.inTx(detached, func(run execute) error {
				return run(detached.Context(), "INSERT INTO aside SELECT 'late' FROM notes LIMIT 1")
			})
		})
		return nil
	},
}

// exceptions are the steps that a key does change, with the words of the README's list for each.
var exceptions = map[string]struct {
	phrase string
	step   step
}{
	"set_local": {"`SET LOCAL` lasts", statement("SET LOCAL app.tenant = 'local'")},
	"deferred_constraint": {"A deferred constraint",
		statement("INSERT INTO deferred VALUES (1), (1)")},
	"mutex": {"A mutex or session lock ends before the commit", func(h *handlerRun) error {
		// Once InTx has returned, the next holder of the mutex would do this.
		return errors.Join(statement("SELECT")(h), h.elsewhere(
			"INSERT INTO aside SELECT 'other connection was first' WHERE NOT EXISTS (TABLE notes)"))
	}},
	"other_connection": {"Other connections cannot see your rows", func(h *handlerRun) error {
		return errors.Join(statement("SELECT")(h),
			h.elsewhere("INSERT INTO aside SELECT 'other connection saw ' || count(*) FROM notes"))
	}},
	"error_response": {"An error response undoes every `InTx` call", func(h *handlerRun) error {
		h.status = http.StatusNotFound
		return nil
	}},
	"snapshot": {"all calls share one snapshot", func(h *handlerRun) error {
		return errors.Join(h.elsewhere("INSERT INTO aside VALUES ('other connection wrote')"),
			statement("INSERT INTO notes SELECT 'saw ' || count(*) FROM aside")(h))
	}},
	"retry_after_40001": {"A second serialization failure ends", func(h *handlerRun) error {
		for range 2 {
			statement("DO 'BEGIN RAISE serialization_failure; END'")(h)
		}
		return statement("SELECT")(h)
	}},
	"nested_call": {"nested call", func(h *handlerRun) error {
		return h.call(h.request, func(execute) error { return statement("SELECT")(h) })
	}},
	"cancelled_statement": {"a statement that its context cancels", func(h *handlerRun) error {
		ctx, cancel := context.WithCancel(h.request.Context())
		defer cancel()
		sleep := "SELECT pg_sleep(60) -- " + cryptorand.Text()
		h.background.Go(func() {
			failUntilItRuns := "SELECT 1 / count(*) FROM pg_stat_activity " +
				"WHERE wait_event = 'PgSleep' AND query = '" + sleep + "'"
			for ctx.Err() == nil && h.elsewhere(failUntilItRuns) != nil {
				time.Sleep(time.Millisecond)
			}
			cancel()
		})
		return h.call(h.request, func(run execute) error { return run(ctx, sleep) })
	}},
}

func statement(text string) step {
	return func(h *handlerRun) error {
		return h.call(h.request, func(run execute) error { return run(h.request.Context(), text) })
	}
}

type execute func(ctx context.Context, statement string) error

func executeOf[R any](exec func(context.Context, string, ...any) (R, error)) execute {
	return func(ctx context.Context, statement string) error {
		_, err := exec(ctx, statement)
		return err
	}
}

// A driverPool hides the differences between database/sql and pgxpool.
type driverPool struct {
	db     idempotency.Database
	inTx   func(*http.Request, func(execute) error) error
	direct execute
	inUse  func() int
}

func openSQLPool(t *testing.T, driver string, level sql.IsolationLevel) driverPool {
	pool := must(sql.Open(driver, "dbname=shop sslmode=disable"))
	pool.SetMaxIdleConns(4)
	t.Cleanup(func() { pool.Close() })
	db := idempotency.SQL(pool, &sql.TxOptions{Isolation: level})
	inTx := func(r *http.Request, work func(execute) error) error {
		return db.InTx(r, func(tx *sql.Tx) error { return work(executeOf(tx.ExecContext)) })
	}
	inUse := func() int { return pool.Stats().InUse }
	return driverPool{db, inTx, executeOf(pool.ExecContext), inUse}
}

type generatedTenant struct{}

// openTenantPool takes the tenant from the context, and each row in notes records that tenant.
func openTenantPool(t *testing.T, level sql.IsolationLevel) driverPool {
	config := must(pgxpool.ParseConfig("dbname=shop pool_max_conns=4"))
	config.PrepareConn = func(ctx context.Context, connection *pgx.Conn) (bool, error) {
		tenant, _ := ctx.Value(generatedTenant{}).(string)
		_, err := connection.Exec(ctx, "SELECT set_config('app.tenant', $1, false)", tenant)
		return err == nil, err
	}
	pool := must(pgxpool.NewWithConfig(context.Background(), config))
	t.Cleanup(func() { go pool.Close() }) // Close would wait forever for a leaked connection
	db := idempotency.Pgx(func(ctx context.Context) (pgx.Tx, error) {
		return pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.TxIsoLevel(level.String())})
	})
	inTx := func(r *http.Request, work func(execute) error) error {
		return db.InTx(r, func(tx pgx.Tx) error { return work(executeOf(tx.Exec)) })
	}
	inUse := func() int { return int(pool.Stat().AcquiredConns()) }
	return driverPool{db, inTx, executeOf(pool.Exec), inUse}
}

var generatedDrivers = []string{"pgx", "postgres", "pgxpool"}

// A generatedHandler performs its steps, and responds with its status.
type generatedHandler struct {
	driver        string
	isolation     sql.IsolationLevel
	steps         []string
	stopsAtError  bool // with a 409, where others ignore the error
	respondsFirst bool
	status        int // 0 is a panic
}

func generateHandler(seed int64) generatedHandler {
	dice := rand.New(rand.NewSource(seed))
	handler := generatedHandler{
		driver:    oneOf(dice, generatedDrivers...),
		isolation: oneOf(dice, sql.LevelReadCommitted, sql.LevelRepeatableRead),
		status:    oneOf(dice, 200, 200, 201, 201, 201, 201, 202, 303, 404, 502, 0),
	}
	handler.stopsAtError = dice.Intn(4) == 0
	handler.respondsFirst = !handler.stopsAtError && handler.status != 0 && dice.Intn(4) == 0
	for range 1 + dice.Intn(5) {
		names := slices.Sorted(maps.Keys(ordinarySteps))
		if dice.Intn(20) == 0 {
			names = slices.Sorted(maps.Keys(exceptions))
		}
		handler.steps = append(handler.steps, oneOf(dice, names...))
	}
	return handler
}

func oneOf[T any](dice *rand.Rand, choices ...T) T {
	return choices[dice.Intn(len(choices))]
}

func (g generatedHandler) hasException() bool {
	isException := func(name string) bool { return ordinarySteps[name] == nil }
	return slices.ContainsFunc(g.steps, isException)
}

// A handlerRun is one request to a generated handler.
type handlerRun struct {
	generatedHandler
	driverPool
	request    *http.Request
	label      string // of the current step
	answered   chan struct{}
	background sync.WaitGroup
}

// call is one call of InTx, which writes the step's row before it does the work.
func (h *handlerRun) call(r *http.Request, work func(execute) error) error {
	return h.inTx(r, func(run execute) error {
		if err := run(r.Context(), "INSERT INTO notes VALUES ('"+h.label+"')"); err != nil {
			return err
		}
		return work(run)
	})
}

// elsewhere runs a statement on another connection of the pool.
func (h *handlerRun) elsewhere(statement string) error {
	return h.direct(context.Background(), statement)
}

func (h *handlerRun) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.request = r
	respond := sync.OnceFunc(func() {
		if h.status == 0 {
			panic("planned")
		}
		w.Header().Set("Location", "/orders/1")
		w.WriteHeader(h.status)
		fmt.Fprint(w, "done")
	})
	if h.respondsFirst {
		respond()
	}
	for i, name := range h.steps {
		h.label = fmt.Sprint(name, " ", i)
		perform, isOrdinary := ordinarySteps[name]
		if !isOrdinary {
			perform = exceptions[name].step
		}
		if err := perform(h); err != nil && h.stopsAtError {
			http.Error(w, h.label+" has failed", http.StatusConflict)
			return
		}
	}
	respond()
}

// A generatedShop serves one generated handler after the other.
type generatedShop struct {
	*shop
	pools   map[string]driverPool
	current atomic.Pointer[handlerRun]
}

func newGeneratedShop(t *testing.T) *generatedShop {
	s := &generatedShop{pools: map[string]driverPool{}}
	s.shop = newShop(t, idempotency.Options{Routes: func(*http.Request) idempotency.Rules {
		return idempotency.Rules{Atomic: s.current.Load().db}
	}})
	// The table aside takes what is written outside of the handler's own calls.
	must(s.keys.Exec(`
		CREATE TABLE notes (name text, tenant text DEFAULT current_setting('app.tenant', true));
		CREATE TABLE aside (name text);
		CREATE TABLE deferred (number int UNIQUE INITIALLY DEFERRED)`))
	t.Cleanup(func() { s.keys.Exec("SET lock_timeout = '5s'; DROP TABLE notes, aside, deferred") })
	s.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if recover() != nil {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}()
		ctx := context.WithValue(r.Context(), generatedTenant{}, "acme")
		s.once.Wrap(s.current.Load()).ServeHTTP(w, r.WithContext(ctx))
	}))
	return s
}

func (s *generatedShop) poolOf(handler generatedHandler) driverPool {
	name := fmt.Sprint(handler.driver, handler.isolation)
	if _, isOpen := s.pools[name]; isOpen {
		return s.pools[name]
	}
	if handler.driver == "pgxpool" {
		s.pools[name] = openTenantPool(s.T, handler.isolation)
	} else {
		s.pools[name] = openSQLPool(s.T, handler.driver, handler.isolation)
	}
	return s.pools[name]
}

type generatedResult struct {
	response
	rows []string
}

// run sends a request, waits for its work and its connections, and takes the rows that it has left.
func (s *generatedShop) run(t *testing.T, handler generatedHandler, key string) generatedResult {
	h := &handlerRun{generatedHandler: handler, driverPool: s.poolOf(handler)}
	h.answered = make(chan struct{})
	s.current.Store(h)
	result := generatedResult{response: s.post("/", key, "")}
	close(h.answered)
	h.background.Wait()
	for began := time.Now(); h.inUse()+s.keys.Stats().InUse > 0; time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal("a connection has not returned to its pool")
		}
	}

	rows := must(s.keys.Query(`
		WITH a AS (DELETE FROM notes RETURNING concat_ws(' of ', name, nullif(tenant, ''))),
		     b AS (DELETE FROM aside RETURNING name)
		TABLE a UNION ALL TABLE b ORDER BY 1`))
	defer rows.Close()
	for rows.Next() {
		var row string
		must(0, rows.Scan(&row))
		result.rows = append(result.rows, row)
	}
	return must(result, rows.Err())
}

func isOfTheKeysTransaction(row string) bool {
	return !strings.HasPrefix(row, "other connection") && !strings.HasPrefix(row, "late")
}

// runWithAKey also checks what holds for every handler, including the exceptions.
func (s *generatedShop) runWithAKey(t *testing.T, handler generatedHandler) generatedResult {
	key := cryptorand.Text()
	first, retry := s.run(t, handler, key), s.run(t, handler, key)
	for _, row := range first.rows {
		if first.status >= 400 && !strings.HasPrefix(row, "other connection") {
			t.Errorf("the response %d has left the row %q", first.status, row)
		}
	}
	// A success that has written nothing may only report a temporary error, so its retry runs.
	mayRunAgain := slices.Contains(handler.steps, "cancelled_call") &&
		!slices.ContainsFunc(first.rows, isOfTheKeysTransaction)
	if first.status < 400 && !mayRunAgain || retry.isReplay {
		replay := generatedResult{response: first.response}
		replay.isReplay = true
		expect(t, "replay", retry, replay)
	}
	return first
}

func TestAKeyDoesNotChangeAGeneratedHandler(t *testing.T) {
	var first, end int64
	must(fmt.Sscanf(cmp.Or(os.Getenv("GENERATED_SEEDS"), "0:150"), "%d:%d", &first, &end))
	s := newGeneratedShop(t)
	for seed := first; seed < end; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			handler := generateHandler(seed)
			t.Logf("%+v", handler) // go test prints this if the seed fails
			keyed := s.runWithAKey(t, handler)
			if handler.hasException() {
				return
			}
			plain := s.run(t, handler, "")
			expect(t, "status", keyed.status, plain.status)
			if plain.status < 400 {
				expect(t, "response", keyed.response, plain.response)
				expect(t, "rows", keyed.rows, plain.rows)
			}
		})
	}
}

func TestEachExceptionOfGeneratedHandlersStillDiffers(t *testing.T) {
	s := newGeneratedShop(t)
	for name := range exceptions {
		for _, driver := range generatedDrivers {
			t.Run(name+" with "+driver, func(t *testing.T) {
				handler := generatedHandler{driver: driver, isolation: sql.LevelRepeatableRead,
					steps: []string{name, "insert"}, status: 201}
				keyed, plain := s.runWithAKey(t, handler), s.run(t, handler, "")
				if keyed.status == plain.status && slices.Equal(keyed.rows, plain.rows) {
					t.Errorf("a key changes nothing: %d, %q", plain.status, plain.rows)
				}
			})
		}
	}
}

func TestTheReadmeListsTheExceptionsOfGeneratedHandlers(t *testing.T) {
	readme := string(must(os.ReadFile("../../../../../client/go/README.md")))
	_, section, _ := strings.Cut(readme, "\n## One transaction\n")
	section, _, _ = strings.Cut(section, "\n## ")
	unlisted := maps.Clone(exceptions)
	for _, item := range regexp.MustCompile(`(?m)^- .*(\n  .*)*`).FindAllString(section, -1) {
		item = strings.Join(strings.Fields(item), " ")
		hasStep := false
		for name, exception := range exceptions {
			if strings.Contains(item, exception.phrase) {
				hasStep = true
				delete(unlisted, name)
			}
		}
		if !hasStep {
			t.Errorf("no step shows this item of the README: %s", item)
		}
	}
	for name, exception := range unlisted {
		t.Errorf("the README's list lacks %q, for the step %s", exception.phrase, name)
	}
}
