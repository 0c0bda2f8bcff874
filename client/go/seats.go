// Keeps one connection of the application's pool away from the transactions of keys. Those hold
// their connections until the response, so handlers that also read through the pool would deadlock.

package idempotency

import (
	"database/sql"
	"sync"
	"time"
)

// seats has a row for each pool that a key is using, because several DBs can share a pool.
type seats struct {
	lock sync.Mutex
	rows map[sizedPool]*seatRow
}

// A pool whose size changes gets a new row.
type sizedPool struct {
	pool *sql.DB
	size int
}

type seatRow struct {
	taken chan struct{}
	users int // who have a seat, or wait for one
}

// take returns a function that frees the seat, or nil if no seat became free in time.
func (s *seats) take(pool *sql.DB, timeout time.Duration) (leave func()) {
	id := sizedPool{pool, pool.Stats().MaxOpenConnections}
	if id.size <= 1 { // the pool has no limit, or nothing to spare
		return func() {}
	}
	row := s.addUsers(id, 1)
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case row.taken <- struct{}{}:
		return func() {
			<-row.taken
			s.addUsers(id, -1)
		}
	case <-timer.C:
		s.addUsers(id, -1)
		return nil
	}
}

// addUsers forgets a row without users, so that a closed pool can be collected.
func (s *seats) addUsers(id sizedPool, count int) *seatRow {
	s.lock.Lock()
	defer s.lock.Unlock()
	row := s.rows[id]
	if row == nil {
		row = &seatRow{taken: make(chan struct{}, id.size-1)}
		s.rows[id] = row
	}
	if row.users += count; row.users == 0 {
		delete(s.rows, id)
	}
	return row
}
