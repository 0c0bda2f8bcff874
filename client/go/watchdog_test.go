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
		store:         &store{},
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
			held.watchdog.start(time.Millisecond, held.giveUp)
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

func TestLoopOfFailingCallsIsNoProgress(t *testing.T) {
	for _, err := range []error{nil, errors.New("conflict")} {
		held, _ := openTransaction(nil)
		held.watchdog.start(time.Hour, held.giveUp)
		held.watchdog.timer.Stop() // so that it is running only if the call has restarted it
		_ = held.join(context.Background(), nil, func(any) error { return err })
		if hasProgress := held.watchdog.timer.Stop(); hasProgress != (err == nil) {
			t.Errorf("progress after the error %v: %v", err, hasProgress)
		}
	}
}
