// Commits that outlast the deadline of their request, or Options.DatabaseTimeout.

package behaviour

import (
	"context"
	"database/sql"
	"net/http"
	"testing"
	"time"

	"pg-idempotency/idempotency"
)

// holdCommits makes each commit of a new row in the table wait, until the test calls release.
func (s *shop) holdCommits(table string) (release func()) {
	must(s.keys.Exec(`
		CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql
		AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
		CREATE CONSTRAINT TRIGGER hold AFTER INSERT ON ` + table + `
		INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION hold()`))
	rival := must(s.keys.Begin())
	must(rival.Exec("SELECT pg_advisory_xact_lock(1)"))
	s.Cleanup(func() {
		rival.Rollback()
		must(s.keys.Exec("DROP FUNCTION hold CASCADE"))
	})
	return func() { rival.Rollback() }
}

// serveWithDeadline limits the requests that have the header Timeout.
func (s *shop) serveWithDeadline(handler http.HandlerFunc) {
	s.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if timeout, err := time.ParseDuration(r.Header.Get("Timeout")); err == nil {
			ctx, cancel := context.WithTimeout(r.Context(), timeout)
			defer cancel()
			r = r.WithContext(ctx)
		}
		s.once.Wrap(handler).ServeHTTP(w, r)
	}))
}

// abandonCommit tries again with more time if the machine was too slow to reach the commit.
func (s *shop) abandonCommit(table string) {
	release := s.holdCommits(table)
	isHeld := false
	for timeout := time.Second / 2; !isHeld && timeout < 10*time.Second; timeout *= 4 {
		got := s.post("/", s.key, "", "Timeout", timeout.String())
		s.expectProblem(got, 503, "service_unavailable")
		row := s.keys.QueryRow(
			"SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted)")
		expect(s.T, "error", row.Scan(&isHeld), nil)
	}
	expect(s.T, "the commit continues", isHeld, true)
	release()
	expect(s.T, "error of Shutdown", s.once.Shutdown(s.Context()), nil)
}

func TestLateCommitIsReplayed(t *testing.T) {
	for _, name := range []string{"pq", "pgxpool", "sqlc"} {
		t.Run(name, func(t *testing.T) {
			db, place := dataLayers[name].open(t, &wire{})
			options := withRules(idempotency.Rules{Atomic: db})
			options.DatabaseTimeout = 0
			s := newShop(t, options)
			s.serveWithDeadline(func(w http.ResponseWriter, r *http.Request) {
				place(r, s.key) // after the deadline, the package sends a 503 anyway
				created(w, r)
			})
			s.abandonCommit("orders")
			retry := s.post("/", s.key, "")
			s.expectOrders(retry, 201, 1)
			expect(t, "replay", retry.isReplay, true)
		})
	}
}

func TestLateClaimIsFreed(t *testing.T) {
	for _, driver := range []string{"pgx", "postgres"} {
		t.Run(driver, func(t *testing.T) {
			keys := must(sql.Open(driver, "dbname=shop sslmode=disable"))
			s := newShopOn(t, keys, idempotency.Options{})
			s.serveWithDeadline(created)
			s.abandonCommit("idempotency.idempotency_keys")
			retry := s.post("/", s.key, "")
			expect(t, "status and replay", []any{retry.status, retry.isReplay}, []any{201, false})
		})
	}
}

// nameStandby returns when commits obey the setting. The standby never connects.
func nameStandby(name string) {
	admin := must(sql.Open("pgx", "dbname=shop"))
	defer admin.Close()
	admin.SetMaxIdleConns(0)
	must(admin.Exec("ALTER SYSTEM SET synchronous_standby_names = '" + name + "'"))
	must(admin.Exec("SELECT pg_reload_conf()"))
	const ifLoaded = "SELECT WHERE current_setting('synchronous_standby_names') = $1"
	for must(must(admin.Exec(ifLoaded, name)).RowsAffected()) == 0 {
		time.Sleep(10 * time.Millisecond)
	}
	// The checkpointer tells the other processes. It reads the setting between two checkpoints.
	must(admin.Exec("CHECKPOINT"))
	must(admin.Exec("CHECKPOINT"))
}

func (s *shop) count(rows string, arguments ...any) (count int) {
	err := s.keys.QueryRow("SELECT count(*) FROM "+rows, arguments...).Scan(&count)
	expect(s.T, "error", err, nil)
	return count
}

// expectCommitToOutlastItsRequest then lets that commit end, and returns the response to a retry.
func (s *shop) expectCommitToOutlastItsRequest() response {
	s.expectProblem(s.post("/", s.key, ""), 503, "service_unavailable")
	expect(s.T, "waiting commits", s.count("pg_stat_activity WHERE wait_event = 'SyncRep'"), 1)
	expect(s.T, "lost connections", len(s.log.with("reconnecting")), 0)
	nameStandby("")
	expect(s.T, "error of Shutdown", s.once.Shutdown(s.Context()), nil)
	return s.post("/", s.key, "")
}

// The service has made a request before the standby is named, as when a failover manager does that.
func TestDatabaseTimeoutCancelsNoCommitThatWaitsForAStandby(t *testing.T) {
	for _, name := range []string{"pgxpool", "sqlc"} {
		t.Run(name, func(t *testing.T) {
			defer nameStandby("")
			db, place := dataLayers[name].open(t, &wire{})
			options := withRules(idempotency.Rules{Atomic: db})
			options.DatabaseTimeout = 2 * time.Second
			s := newShop(t, options)
			s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
				expect(t, "error", place(r, r.Header.Get("Idempotency-Key")), nil)
				created(w, r)
			})
			expect(t, "status", s.post("/", "earlier-"+s.key, "").status, 201)

			nameStandby("absent")
			retry := s.expectCommitToOutlastItsRequest()
			s.expectOrders(retry, 201, 1)
			expect(t, "replay", retry.isReplay, true)
		})
	}
}

func TestDatabaseTimeoutCancelsNoClaimThatWaitsForAStandby(t *testing.T) {
	defer nameStandby("")
	keys := must(sql.Open("pgx", "dbname=shop lock_timeout=100"))
	s := newShopOn(t, keys, idempotency.Options{DatabaseTimeout: 2 * time.Second})
	expect(t, "status", s.serveWrapped(created).post("/", "earlier-"+s.key, "").status, 201)

	nameStandby("absent")
	expect(t, "replay", s.post("/", "earlier-"+s.key, "").isReplay, true) // which sees the setting
	retry := s.expectCommitToOutlastItsRequest()
	expect(t, "status and runs", []int{retry.status, int(s.runs.Load())}, []int{201, 2})
}
