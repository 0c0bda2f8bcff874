// Notices a handler that is stuck although its client has gone. We hide that hang-up from the
// handler, so nothing else would end its wait for a second connection of an exhausted pool.

package idempotency

import (
	"errors"
	"sync"
	"time"
)

const (
	patienceBetweenCalls = 5 * time.Minute  // the handler may be waiting for a bank
	patienceDuringCall   = 30 * time.Minute // we cannot see whether InTx is running statements
)

var errStuck = temporaryError{errors.New("the handler has made no progress for minutes since its " +
	"client left, so its transaction is rolled back. " + adviceAboutPool)}

// A watchdog's timer runs only between start and stop.
type watchdog struct {
	lock      sync.Mutex
	patience  time.Duration
	since     time.Time // the last progress, or the start
	timer     *time.Timer
	isStopped bool
}

func (w *watchdog) noteProgress() {
	w.lock.Lock()
	defer w.lock.Unlock()
	w.since = time.Now()
}

// allow sets how long the handler may go without progress.
func (w *watchdog) allow(patience time.Duration) {
	w.lock.Lock()
	defer w.lock.Unlock()
	w.patience = patience
	if w.timer != nil && !w.isStopped {
		w.timer.Reset(patience - time.Since(w.since))
	}
}

func (w *watchdog) start(onStuck func()) {
	w.lock.Lock()
	defer w.lock.Unlock()
	if !w.isStopped {
		w.since, w.timer = time.Now(), time.AfterFunc(w.patience, onStuck)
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
