// One attempt to run a request: its claim and its close, and what follows if PostgreSQL fails.
// docs/protocol.md has the rules, under "Marking first".

package idempotency

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"
)

const (
	timeToOpen  = 30 * time.Second
	timeToClose = 10 * time.Second // the client's response waits for this
	longestWait = 250 * time.Millisecond
)

// An attempt belongs to its request, and then to the background, so it needs no lock.
type attempt struct {
	store      *store
	background *background
	report     reporter
	opening    opening
	sealed     *sealedRequest

	claim       *claim
	mayHoldKey  bool // an open has lost its reply, so it may have claimed and marked the key
	hasRun      bool
	closesLate  atomic.Bool // the response has not waited for the close
	hasReported bool        // an unknown outcome or a lost key was reported
}

func (a *attempt) heldClaim() *claim { return a.claim }

// open claims and marks the key, in which case the reply says run. While another request holds the
// key, open waits, unless the client has gone.
func (a *attempt) open(client context.Context) (reply, error) {
	began := time.Now()
	opened, err := a.openOrGiveUp()
	for err == nil && opened.allowsWaiting() {
		waited := time.Since(began)
		if waited >= opened.waitLimit || client.Err() != nil {
			break
		}
		time.Sleep(min(10*time.Millisecond+waited/2, longestWait))
		opened, err = a.openOrGiveUp()
	}

	if a.mayHoldKey {
		a.background.add(job{try: a.tryToFree, giveUp: a.giveUp})
	}
	return opened, err
}

func (a *attempt) openOrGiveUp() (opened reply, err error) {
	err = a.store.withRetries(timeToOpen, func(timeout time.Duration) error {
		opened, err = a.tryToOpen(timeout)
		return err
	})
	return opened, err
}

func (a *attempt) tryToOpen(timeout time.Duration) (reply, error) {
	call := func(request opening) (reply, error) { return a.store.open(timeout, request) }
	opened, err := a.sealed.open(a.opening, call)
	if err == nil && opened.next == "commit_and_again" { // PostgreSQL has added the principal
		opened, err = a.sealed.open(a.opening, call)
	}
	if err != nil {
		a.mayHoldKey = a.mayHoldKey || mayHaveCommitted(err)
		return reply{}, err
	}
	if opened.next == "commit_and_again" {
		return reply{}, temporaryError{errors.New("the principal that was just added is gone")}
	}
	a.claim = opened.claim
	// The request in progress can be our own lost transaction, which has yet to commit.
	a.mayHoldKey = a.mayHoldKey && opened.problemCode() == "request_in_progress"
	return opened, nil
}

// freeing ends an attempt whose handler has not run, so that the client's retry runs.
var freeing = ending{Status: http.StatusServiceUnavailable, Temporary: true}

func (a *attempt) free() {
	a.closeOrLeave(freeing)
}

// tryToFree takes back a claim whose reply was lost, and then frees its key.
func (a *attempt) tryToFree(timeout time.Duration) error {
	if a.claim == nil {
		if _, err := a.tryToOpen(timeout); err != nil {
			return err
		}
	}
	if a.mayHoldKey {
		return temporaryError{errors.New("the key is still in progress")}
	}
	if a.claim == nil {
		return nil
	}
	_, err := a.tryToClose(timeout, freeing)
	return err
}

// closeInTime lets the response leave before a slow close, because the handler has committed.
func (a *attempt) closeInTime(once *AtMostOnce, end ending) reply {
	limit := a.store.timeoutOr(firstTimeout) + timeToClose
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	closeKey := func() (reply, error) { return a.close(end), nil }
	closed, err := once.await(ctx, closeKey, func(reply) {})
	if err != nil {
		a.closesLate.Store(true)
		a.report.warn("the response is not stored yet, because " + errNoReply.Error())
	}
	return closed
}

// close ends an attempt whose handler has run. If PostgreSQL is away, the reply is empty.
func (a *attempt) close(end ending) reply {
	a.hasRun = true
	end.Marked = true
	hasFailed := end.Status >= 500 || end.Status == http.StatusRequestTimeout
	if hasFailed && !end.Temporary {
		a.reportUnknownOutcome(end.Status)
	}
	return a.closeOrLeave(end)
}

// closeOrLeave leaves the close to the background if it fails, which is safe to repeat.
func (a *attempt) closeOrLeave(end ending) (closed reply) {
	try := func(timeout time.Duration) (err error) {
		closed, err = a.tryToClose(timeout, end)
		return err
	}
	if a.store.withRetries(timeToClose, try) == nil {
		return closed
	}
	a.closesLate.Store(true)
	a.background.add(job{
		try: func(timeout time.Duration) error {
			_, err := a.tryToClose(timeout, end)
			return err
		},
		giveUp: func(err error) {
			a.giveUp(err)
			a.reportUnknownOutcome(end.Status)
		},
	})
	return reply{}
}

func (a *attempt) tryToClose(timeout time.Duration, end ending) (reply, error) {
	closed, err := a.store.close(timeout, a.claim, end)
	if err != nil && !helpsLater(err) && end.Headers != nil {
		// The response may be the cause, and retries can still learn its status.
		a.report.failedLater(fmt.Errorf("the response was not stored: %w", err))
		end = ending{Status: end.Status, Temporary: end.Temporary, Marked: true, Incomplete: true}
		closed, err = a.store.close(timeout, a.claim, end)
	}
	if err != nil || !a.hasRun {
		return closed, err
	}

	switch {
	case closed.next == "stored":
		a.report.event(Stored, end.Status, "")
	case closed.problemCode() == outcomeUnknown: // a crash of PostgreSQL has lost the mark
		a.reportUnknownOutcome(a.sentStatus(end, closed))
	default:
		if closed.hasLostKey {
			a.reportLostKey(a.sentStatus(end, closed))
		}
		a.report.event(NotStored, end.Status, "")
	}
	return closed, nil
}

// sentStatus returns the handler's status, unless the close has come in time to replace it.
func (a *attempt) sentStatus(end ending, closed reply) int {
	if a.closesLate.Load() || closed.status == 0 {
		return end.Status
	}
	return closed.status
}

func (a *attempt) giveUp(err error) {
	a.report.failedLater(fmt.Errorf("the key was not closed: %w", err))
}

func (a *attempt) reportLostKey(status int) {
	if !a.hasReported {
		a.hasReported = true
		a.report.lostKey(status, a.claim, a.opening.sender)
	}
}

func (a *attempt) reportUnknownOutcome(status int) {
	if !a.hasReported {
		a.hasReported = true
		a.report.unknownOutcome(status, a.claim, a.opening.sender)
	}
}
