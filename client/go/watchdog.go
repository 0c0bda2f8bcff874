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
	timer     *time.Timer
	isStopped bool
}

// allow notes progress, and sets how long the next step may take.
func (w *watchdog) allow(patience time.Duration) {
	w.lock.Lock()
	defer w.lock.Unlock()
	w.patience = patience
	if w.timer != nil && !w.isStopped {
		w.timer.Reset(patience)
	}
}

func (w *watchdog) start(onStuck func()) {
	w.lock.Lock()
	defer w.lock.Unlock()
	if !w.isStopped {
		w.timer = time.AfterFunc(w.patience, onStuck)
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
