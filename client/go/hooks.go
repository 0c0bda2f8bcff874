// The work that a handler leaves for after the commit.

package idempotency

import (
	"context"
	"fmt"
	"net/http"
	"sync"
)

// OnCommit runs hook when the request's earlier calls of [DB.InTx] have committed. Use it for
// emails, jobs and caches, which must not get ahead of their rows. Call it after InTx has returned
// nil: inside the function of InTx, it panics.
//
// In a protected request on a route with [Rules.Atomic], hook runs after the commit and before the
// response is sent. It does not run after an error response, or for a replay. In any other request,
// InTx has already committed, so hook runs at once.
//
// Like a goroutine, a hook can outlive its handler and its router, so copy the values that it needs
// beforehand. By then, a gin.Context, an echo.Context and chi's URL parameters can belong to
// another user's request, and r's context can be cancelled. So the hook gets a context that does
// not end. To write, it can call InTx with r.WithContext(ctx).
//
// A hook's panic is only logged. A crash can skip a hook, so write a job that must not be lost to a
// table, inside InTx.
func OnCommit(r *http.Request, hook func(context.Context)) {
	if isInsideWork() {
		panic("idempotency: call OnCommit after InTx has returned")
	}
	ctx := context.WithoutCancel(r.Context())
	report := reporter{action: actionOf(r)}
	run := func() {
		defer func() {
			if cause := recover(); cause != nil {
				report.logError(fmt.Sprint("a hook has panicked: ", cause))
			}
		}()
		hook(ctx)
	}
	if exchange := exchangeOf(r); exchange != nil {
		report.log = exchange.once.log
		if t := exchange.transaction.Load(); t != nil && t.hooks.postpone(run) {
			return
		}
	}
	run()
}

// hooks has a lock of its own, because the transaction's lock is held during a call of InTx.
type hooks struct {
	lock    sync.Mutex
	waiting []func()
	haveRun bool
}

// postpone returns false if there is nothing left to wait for.
func (h *hooks) postpone(hook func()) bool {
	h.lock.Lock()
	defer h.lock.Unlock()
	if !h.haveRun {
		h.waiting = append(h.waiting, hook)
	}
	return !h.haveRun
}

func (h *hooks) exist() bool {
	h.lock.Lock()
	defer h.lock.Unlock()
	return len(h.waiting) > 0
}

func (h *hooks) run() {
	h.lock.Lock()
	waiting := h.waiting
	h.waiting, h.haveRun = nil, true
	h.lock.Unlock()
	for _, hook := range waiting {
		hook()
	}
}
