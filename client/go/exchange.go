// The path of a request with a key: claim the key, let the handler run, close the key, and respond.

package idempotency

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
)

// An exchange handles one request with a key. WrapServer or Wrap creates it before calling the
// wrapped handler, so that the exchange sees the whole response. It passes the response through
// unchanged until a middleware knows the user and calls claim.
type exchange struct {
	once        *AtMostOnce
	original    *http.Request
	request     *http.Request // the handler's copy of original, with the exchange in its context
	response    *heldResponse
	hangUp      *hangUp
	isOutermost bool // true for WrapServer: no outer middleware will write a response

	transaction atomic.Pointer[transaction] // for InTx, even if the claim has failed

	// lock guards the fields below, because behind http.TimeoutHandler the method claim runs in
	// another goroutine, which can outlive the request.
	lock           sync.Mutex
	claimWasCalled bool
	hasEnded       bool
	result         *claimResult
}

// A holder has the key while the handler runs: an attempt that marks first, or a transaction.
// After an open that says run, the exchange calls free if the handler does not run, or else finish.
type holder interface {
	open(client context.Context) (reply, error)
	heldClaim() *claim
	free()
	finish(e *exchange, result *claimResult, hasReturned bool)
}

// A claimResult has either a holder whose handler may run, or a reply to send instead.
type claimResult struct {
	holder  holder
	reply   reply
	request *http.Request
	rules   Rules
	body    *requestBody
}

type exchangeKey struct{}

func newExchange(
	once *AtMostOnce, w http.ResponseWriter, r *http.Request, isOutermost bool,
) *exchange {
	hangUp := newHangUp(r.Context())
	e := &exchange{
		once:        once,
		original:    r,
		response:    newHeldResponse(w, hangUp),
		hangUp:      hangUp,
		isOutermost: isOutermost,
	}
	e.request = r.WithContext(context.WithValue(hangUp.ctx, exchangeKey{}, e))
	return e
}

func exchangeOf(r *http.Request) *exchange {
	e, _ := r.Context().Value(exchangeKey{}).(*exchange)
	return e
}

// serve runs the handler and then ends the exchange. If the handler panics, the deferred call still
// closes the key. We do not call recover, so the panic keeps its original stack trace.
func (e *exchange) serve(handler http.Handler) {
	hasReturned := false
	defer func() { e.end(hasReturned) }()
	handler.ServeHTTP(e.response, e.request)
	hasReturned = true
}

// claim reports whether the handler may run.
func (e *exchange) claim(w http.ResponseWriter, r *http.Request, user string, rules Rules) bool {
	e.lock.Lock()
	earlier := e.result
	e.claimWasCalled = true
	e.lock.Unlock()
	if earlier != nil {
		return earlier.holder != nil
	}
	if rules.Exclude {
		return true
	}
	if user == "" && !e.once.requiresKey(r) {
		e.once.logMissingUser(r)
		return true
	}

	e.hangUp.hide()
	result := &claimResult{request: r, rules: rules, body: &requestBody{}}
	result.holder, result.reply = e.open(r, user, rules, result.body)
	if !e.accept(result) {
		result.body.close()
		if result.holder != nil {
			result.holder.free()
		}
		return false
	}
	if result.holder == nil {
		// This status is only for the framework's access log. heldResponse discards it, and the
		// method end sends the real reply.
		w.WriteHeader(result.reply.status)
		return false
	}
	r.Body = result.body.reader()
	e.once.reporterFor(r).event(Started, 0, "")
	return true
}

// open returns the holder of the key, or else the reply for the client.
func (e *exchange) open(
	r *http.Request, user string, rules Rules, body *requestBody,
) (holder, reply) {
	report := e.once.reporterFor(r)
	if user == "" {
		e.once.logRefusedKey(r)
		return nil, report.refusal(problem(401, "unknown_principal", "The request has no user."))
	}
	from, err := e.once.senderOf(r, user)
	if err != nil {
		return nil, report.failure(err)
	}
	hash, err := fingerprintOf(r, body, e.once.options.BodyLimit)
	if refusal, ok := errors.AsType[*bodyError](err); ok {
		return nil, report.refusal(refusal.reply)
	} else if err != nil {
		return nil, report.failure(err)
	}
	if mayHaveLostBody(r, body) {
		e.once.logEmptyBody(r)
	}

	values := &lentValues{Context: context.WithoutCancel(r.Context())}
	defer values.areGone.Store(true)
	sealed := newSealedRequest(e.once.secrets, report, from.principal(), hash)
	holder := e.newHolder(r, values, report, rules, sealed, opening{
		sender: from,
		Key:    keyOf(r),
		Action: actionOf(r),

		ExistingHandler: true,
	})
	open := func() (reply, error) { return holder.open(e.hangUp.client) }
	limited, cancel := e.once.store.limitWait(r.Context(), e.once.store.longestKeyWait())
	defer cancel()
	opened, err := e.once.await(limited, open, func(late reply) {
		if late.next == "run" {
			holder.free()
		}
	})
	if err != nil {
		return nil, report.failure(err)
	}
	if opened.next != "run" {
		return nil, report.refusal(opened)
	}
	// If the request's context has already ended, the handler would fail, and retries would get
	// outcome_unknown. So we free the key and do not run the handler.
	if err := r.Context().Err(); err != nil {
		holder.free()
		return nil, report.failure(temporaryError{err})
	}
	return holder, reply{}
}

func (e *exchange) newHolder(
	r *http.Request, values *lentValues, report reporter, rules Rules,
	sealed *sealedRequest, request opening,
) holder {
	once := e.once
	if rules.TTL != 0 {
		request.TTL = fmt.Sprintf("%f seconds", rules.TTL.Seconds())
	}
	if rules.Atomic == nil {
		request.Attempt = randomUUID()
		return &attempt{
			store: &once.store, background: &once.background, report: report,
			opening: request, sealed: sealed,
		}
	}
	t := &transaction{
		store: &once.store, values: values, turns: &once.turns, report: report,
		opening: request, sealed: sealed,
		database: rules.Atomic, cancelHandler: e.hangUp.cancel, caller: make(chan struct{}, 1),
	}
	t.deadline, _ = r.Context().Deadline()
	e.transaction.Store(t)
	return t
}

// accept saves the result of the claim, which e.end reads later. If the handler may run, its
// response is held back from now on. Otherwise all output is discarded, because a replay or a
// refusal will replace it. accept returns false if the request has ended during the claim.
func (e *exchange) accept(result *claimResult) bool {
	e.lock.Lock()
	defer e.lock.Unlock()
	if e.hasEnded {
		return false
	}
	e.result = result
	if result.holder != nil {
		e.response.hold(result.rules.Atomic != nil)
	} else {
		e.response.discard()
	}
	return true
}

// heldClaim returns the claim under which the handler runs, or nil if there is none.
func (e *exchange) heldClaim() *claim {
	e.lock.Lock()
	defer e.lock.Unlock()
	if e.result == nil || e.result.holder == nil {
		return nil
	}
	return e.result.holder.heldClaim()
}

func (e *exchange) end(hasReturned bool) {
	e.lock.Lock()
	e.hasEnded = true
	result, claimWasCalled := e.result, e.claimWasCalled
	e.lock.Unlock()
	defer e.hangUp.end()
	defer e.removeUploads(e.request)

	if result == nil {
		hasSucceeded := hasReturned && e.response.recorded().status < 400
		if !claimWasCalled && hasSucceeded && !e.once.rulesOf(e.request).Exclude {
			e.once.logMissingUser(e.request)
		}
		return
	}
	defer result.body.close()
	defer e.removeUploads(result.request)
	if result.holder == nil {
		e.response.replace(result.reply)
		return
	}
	if hasReturned && e.isOutermost {
		e.response.defaultTo(http.StatusOK)
	}
	result.holder.finish(e, result, hasReturned)
}

// finish stores the handler's response, and then sends it.
func (a *attempt) finish(e *exchange, result *claimResult, hasReturned bool) {
	recorded := e.response.recorded()
	ending := endingOf(recorded, result.rules, hasReturned, a.sealed)
	isSilent := hasReturned && recorded.status == 0
	if isSilent {
		a.report.warn("the handler wrote no response, so retries get " +
			"outcome_unknown. Call WriteHeader, or put WrapServer around your framework")
	}

	closed := a.closeInTime(e.once, ending)
	if !e.isOutermost && ending.Status < 400 {
		e.once.logEarlySuccess(a, e.hangUp.client.Err() != nil)
	}
	if closed.next == "stored" && !ending.Secret {
		e.once.logDroppedCookie(result.request, recorded)
	}
	// idempotency_close says "watch" here if a crash of PostgreSQL has lost the mark, or an
	// operator has ended the attempt. The writes may be lost, so net/http must not send its default
	// 200.
	if closed.next == "watch" && isSilent {
		closed = problem(409, outcomeUnknown, "Check whether the request took effect.")
	}
	if closed.problemCode() != "" && e.response.takeBack() {
		e.response.replace(a.report.refusal(closed))
		return
	}
	e.response.release(headersToAdd(ending, closed))
}

// endingOf describes the handler's response or panic for idempotency_close.
func endingOf(response recording, rules Rules, hasReturned bool, sealed *sealedRequest) ending {
	if !hasReturned {
		return ending{Status: 500, Temporary: slices.Contains(rules.TemporaryStatuses, 500)}
	}
	// The handler has returned without writing a response. The client may still get a 200 from
	// net/http, so the request may have succeeded and must not run again. We have no response to
	// store, so we record a 500 that is never temporary: a retry gets outcome_unknown.
	if response.status == 0 {
		return ending{Status: 500}
	}
	// net/http ignores a second status, but it tells us that a commit has failed, or that a panic
	// was recovered. The client may have seen the first status, so this is never temporary either.
	if response.status < 400 && response.serverError != 0 {
		return ending{Status: response.serverError}
	}
	end := ending{Status: response.status}
	end.Temporary = end.Status >= 400 && slices.Contains(rules.TemporaryStatuses, end.Status)
	switch {
	case response.isIncomplete:
		end.Incomplete = true
	case rules.OneTimeSecret:
		end.Secret = true
		if response.headers.Get("Location") != "" {
			end.Headers = http.Header{"Location": {""}}
		}
	default:
		end = sealed.seal(end, headersOfHandler(response), response.body)
	}
	return end
}

// removeUploads removes the temporary files of ParseMultipartForm. net/http removes them only for
// the original request, but the handler has parsed a copy of that request.
func (e *exchange) removeUploads(r *http.Request) {
	if r.MultipartForm != nil && r.MultipartForm != e.original.MultipartForm {
		_ = r.MultipartForm.RemoveAll()
	}
}
