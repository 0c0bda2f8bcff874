package idempotency

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"testing"
	"time"
)

var errAway = &databaseError{cause: errors.New("PostgreSQL is away")}

func TestJobsShareOneGoroutineAndEndAfterTheOutage(t *testing.T) {
	var b background
	var isBack atomic.Bool
	done, before := 0, runtime.NumGoroutine()
	for range 1000 {
		b.add(job{try: func(time.Duration) error {
			if !isBack.Load() {
				return errAway
			}
			done++
			return nil
		}})
	}
	if added := runtime.NumGoroutine() - before; added > 1 {
		t.Errorf("%d goroutines were added", added)
	}

	ended, cancel := context.WithCancel(context.Background())
	cancel()
	if err := b.wait(ended); !errors.Is(err, context.Canceled) {
		t.Errorf("during the outage, wait returned %v", err)
	}
	isBack.Store(true)
	if err := b.wait(context.Background()); err != nil || done != 1000 {
		t.Errorf("wait returned %v after %d jobs", err, done)
	}
}

func TestJobIsGivenUpAfterItsTimeOrALastingError(t *testing.T) {
	for cause, deadline := range map[error]time.Time{
		errAway:                     time.Now(),
		errors.New("a lasting one"): time.Now().Add(time.Hour),
	} {
		var b background
		var got error
		b.add(job{
			try:      func(time.Duration) error { return cause },
			giveUp:   func(err error) { got = err },
			deadline: deadline,
		})
		if err := b.wait(context.Background()); err != nil || got != cause {
			t.Errorf("%v: given up with %v, and wait returned %v", cause, got, err)
		}
	}
}

func TestBusyServerGivesAJobMoreTimeUntilShutdown(t *testing.T) {
	for _, isStopping := range []bool{false, true} {
		b := background{idle: make(chan struct{})} // so that no goroutine takes the job
		b.isStopping.Store(isStopping)
		isGivenUp := false
		b.try(job{
			try:      func(time.Duration) error { return &databaseError{cause: errNoReply} },
			giveUp:   func(error) { isGivenUp = true },
			deadline: time.Now(),
		})
		if isGivenUp != isStopping {
			t.Errorf("stopping: %v, given up: %v", isStopping, isGivenUp)
		}
	}
}
