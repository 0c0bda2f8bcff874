// How to wait for a commit, which is slow while a synchronous standby is away. A cancel request
// would let it succeed without that standby, and pgx sends one even if we only close its socket.
// So a request may stop waiting, but the connection is left alone.

package idempotency

import (
	"context"
	"fmt"
	"net"
	"runtime"
	"time"
)

const (
	// overtime lets a healthy statement finish although the request's deadline has just passed.
	overtime = time.Second

	// How long a host may be silent during an overdue commit. If it comes back just after that,
	// pgx's cancel request reaches it, so a commit with the handler's rows gets more time.
	silenceForKey  = 5 * time.Second
	silenceForRows = 10 * time.Second
)

var errOutOfTime = temporaryError{fmt.Errorf("%w: the request's time is up", errNoReply)}

// mayEndCommit reports whether a commit that outlasts Options.DatabaseTimeout loses its connection.
// lib/pq sends no cancel request then, and without a standby pgx's request can only undo a commit.
func (s *store) mayEndCommit(usesLibPq bool) bool {
	return s.timeout > 0 && (usesLibPq || s.lacksStandby.Load())
}

// limitWait lets Options.DatabaseTimeout end the wait of a request, where it may not end the
// commit. The limit allows for one statement before that commit.
func (s *store) limitWait(
	request context.Context, keyWait time.Duration,
) (context.Context, context.CancelFunc) {
	if s.timeout <= 0 || s.lacksStandby.Load() {
		return request, func() {}
	}
	return context.WithTimeout(request, 2*s.timeout+keyWait)
}

// longestKeyWait is for a whole claim, which can wait first in this process and then in PostgreSQL.
func (s *store) longestKeyWait() time.Duration {
	if found := s.installation.Load(); found != nil {
		return 2 * found.waitLimit
	}
	return timeToOpen
}

// awaitCommit runs a statement that commits, without a deadline. From the time probeAt on, unless
// that is zero, TCP ends the connection if the server's host has been silent for too long. The
// socket is nil unless it is pgx's.
func awaitCommit(
	socket func() net.Conn, probeAt time.Time, silence time.Duration, commit func() error,
) error {
	if !probeAt.IsZero() {
		stopProbing := make(chan func(), 1)
		startProbing := func() { stopProbing <- probe(socket(), silence) }
		timer := time.AfterFunc(time.Until(probeAt), startProbing)
		defer func() {
			if !timer.Stop() {
				(<-stopProbing)()
			}
		}()
	}
	err := commit()
	if hasHostVanished(err) {
		return fmt.Errorf("%w: %v", errNoReply, err)
	}
	return err
}

// await returns the result of work, or errOutOfTime soon after the context's deadline. In that
// case work continues, and ifLate gets its reply if it succeeds.
func (once *AtMostOnce) await(
	ctx context.Context, work func() (reply, error), ifLate func(reply),
) (reply, error) {
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline {
		return work()
	}
	results, abandoned := make(chan workResult), make(chan struct{})
	once.running.Add(1)
	go func() {
		defer once.running.Add(-1)
		growStack()
		result := resultOfWork(work)
		select {
		case results <- result:
		case <-abandoned:
			if result.panicked != nil {
				once.log.warn(fmt.Sprint("a statement has panicked: ", result.panicked))
			} else if result.err == nil {
				ifLate(result.reply)
			}
		}
	}()

	timer := time.NewTimer(max(time.Until(deadline), 0) + overtime)
	defer timer.Stop()
	select {
	case result := <-results:
		if result.panicked != nil {
			panic(result.panicked)
		}
		return result.reply, result.err
	case <-timer.C:
		close(abandoned)
		return reply{}, errOutOfTime
	}
}

// growStack gives a new goroutine the stack that a statement needs. Go would otherwise double the
// stack several times inside the driver, and each time it has to adjust every frame.
//
//go:noinline
func growStack() {
	var frame [8 << 10]byte
	runtime.KeepAlive(&frame)
}

type workResult struct {
	reply    reply
	err      error
	panicked any
}

// resultOfWork catches a panic, as in a hook of the driver, which would otherwise end the process.
func resultOfWork(work func() (reply, error)) (result workResult) {
	defer func() { result.panicked = recover() }()
	result.reply, result.err = work()
	return result
}
