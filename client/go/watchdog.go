// Notices a handler that is stuck although its client has gone. We hide that hang-up from the
// handler, so nothing else would end its wait for a second connection of an exhausted pool.

package idempotency

import (
	"errors"
	"sync"
	"time"
)

// timeWithoutProgress is the default of idempotency.idle_timeout, because a healthy handler may
// take that long between two statements.
const timeWithoutProgress = 30 * time.Minute

var errStuck = temporaryError{errors.New("the handler has made no progress for minutes since its " +
	"client left, so its transaction is rolled back. " + adviceAboutPool)}

// A watchdog's timer runs only between start and stop.
type watchdog struct {
	lock      sync.Mutex
	patience  time.Duration
	timer     *time.Timer
	isStopped bool
}

func (w *watchdog) noteProgress() {
	w.lock.Lock()
	defer w.lock.Unlock()
	if w.timer != nil && !w.isStopped {
		w.timer.Reset(w.patience)
	}
}

func (w *watchdog) start(patience time.Duration, onStuck func()) {
	w.lock.Lock()
	defer w.lock.Unlock()
	if !w.isStopped {
		w.patience, w.timer = patience, time.AfterFunc(patience, onStuck)
	}
}

func (w *watchdog) stop() {
	w.lock.Lock()
	defer w.lock.Unlock()
	w.isStopped = true
	if w.timer != nil {
		w.timer.Stop()
	}
}
