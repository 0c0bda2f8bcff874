package idempotency

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"
	"time"
)

// openTransaction has a session that runs no statement, and closes the channel when it is released.
func openTransaction(cancelHandler context.CancelFunc) (*transaction, chan struct{}) {
	released := make(chan struct{})
	return &transaction{
		store:         &store{sharedStore: &sharedStore{}},
		report:        reporter{log: logger{slog.New(slog.NewTextHandler(io.Discard, nil))}},
		cancelHandler: cancelHandler,
		caller:        make(chan struct{}, 1),
		session: &session{
			values:   context.Background(),
			exec:     func(context.Context, string) error { return nil },
			rollback: func(context.Context) error { return nil },
			release:  func() { close(released) },
		},
	}, released
}

func TestStuckHandlerLosesItsConnectionAndCommitsNothing(t *testing.T) {
	for _, isInsideCall := range []bool{false, true} {
		handler, cancel := context.WithCancel(context.Background())
		held, released := openTransaction(cancel)
		getStuck := func(any) error {
			held.watchdog.allow(time.Millisecond)
			held.watchdog.start(held.giveUp)
			<-handler.Done()
			return nil
		}
		if isInsideCall {
			_ = held.join(handler, nil, getStuck)
		} else {
			_ = getStuck(nil)
		}
		<-released
		if _, err := held.close(handler, ending{Status: 201}); !errors.Is(err, errStuck) {
			t.Errorf("inside a call: %v, error: %v", isInsideCall, err)
		}
	}
}

func TestCallsGiveAHandlerMoreTime(t *testing.T) {
	held, _ := openTransaction(nil)
	var during time.Duration
	_ = held.join(context.Background(), nil, func(any) error {
		during = held.watchdog.patience
		return nil
	})
	if during != 30*time.Minute || held.watchdog.patience != 5*time.Minute {
		t.Errorf("%v during a call, and %v after it", during, held.watchdog.patience)
	}
}

func TestLoopOfFailingCallsIsNoProgress(t *testing.T) {
	for _, err := range []error{nil, errors.New("conflict")} {
		held, _ := openTransaction(nil)
		_ = held.join(context.Background(), nil, func(any) error { return err })
		if hasProgress := !held.watchdog.since.IsZero(); hasProgress != (err == nil) {
			t.Errorf("progress after the error %v: %v", err, hasProgress)
		}
	}
}
