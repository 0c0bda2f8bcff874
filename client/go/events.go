// The events for an application's metrics and alerts, which mean the same in all of our libraries.

package idempotency

import (
	"fmt"
	"net/http"
)

// EventKind says what has happened to a request with a key.
type EventKind string

// The kinds of events. Alert on Failed.
const (
	Started   EventKind = "started"    // the key is claimed, and the handler runs
	Stored    EventKind = "stored"     // retries will get the handler's response
	NotStored EventKind = "not_stored" // no response is stored, so a retry runs or is refused
	Replayed  EventKind = "replayed"   // the client got a stored response
	Refused   EventKind = "refused"    // the client got a 4xx because of its key
	Failed    EventKind = "failed"     // the package has failed, or an outcome is unknown
)

// An Event is the argument of [Options.OnEvent].
type Event struct {
	Kind EventKind

	// Action is the method and the path, such as "POST /orders".
	Action string

	// Status is the HTTP status of the response. It is 0 for Started, and for a Failed event that
	// does not change the response.
	Status int

	// Detail depends on Kind. For Refused, it is the code in the problem response, such as
	// "request_in_progress". For Failed, it is "outcome_unknown" if a person has to release or
	// resolve the key, "lost_key" if the key was settled or lost while its handler ran, and
	// otherwise the text of the error.
	Detail string
}

const outcomeUnknown = "outcome_unknown"

// A reporter makes the events and the log lines of one request.
type reporter struct {
	onEvent func(Event)
	log     logger
	action  string
}

func (once *AtMostOnce) reporterFor(r *http.Request) reporter {
	return reporter{onEvent: once.options.OnEvent, log: once.log, action: actionOf(r)}
}

func actionOf(r *http.Request) string {
	return r.Method + " " + r.URL.EscapedPath()
}

func (r reporter) warn(text string)     { r.log.warn(r.action + ": " + text) }
func (r reporter) logError(text string) { r.log.error(r.action + ": " + text) }

// event calls OnEvent. It recovers from a panic in OnEvent, because the panic would leave a key
// open or end the process.
func (r reporter) event(kind EventKind, status int, detail string) {
	if r.onEvent == nil {
		return
	}
	defer func() {
		if cause := recover(); cause != nil {
			r.logError(fmt.Sprint("OnEvent has panicked: ", cause))
		}
	}()
	r.onEvent(Event{Kind: kind, Action: r.action, Status: status, Detail: detail})
}

// refusal reports that the client gets a replay or a refusal, and returns the reply unchanged.
func (r reporter) refusal(sent reply) reply {
	if sent.isReplay() {
		r.event(Replayed, sent.status, "")
	} else {
		r.event(Refused, sent.status, sent.problemCode())
	}
	return sent
}

// failure reports an error that keeps the handler from running, and returns a 500 or 503 for it.
func (r reporter) failure(err error) reply {
	sent := problem(500, "internal_error", "The request could not be processed.")
	if helpsLater(err) {
		sent = problem(503, "service_unavailable", "The server is busy. Retry later.")
		sent.headers["Retry-After"] = "1"
	}
	r.logError(err.Error())
	r.event(Failed, sent.status, err.Error())
	return sent
}

// failedLater reports an error that does not change the response.
func (r reporter) failedLater(err error) {
	r.logError(err.Error())
	r.event(Failed, 0, err.Error())
}

func (r reporter) lostKey(status int, c *claim, from sender) {
	r.logError(fmt.Sprintf("the request may have written, but it has lost its key. The key was "+
		"settled too early, or lost in a failover, so check the request's rows: "+
		"principal_id %s, key %s, %s", c.principalID(), c.key(), from.describe()))
	r.event(Failed, status, "lost_key")
}

func (r reporter) unknownOutcome(status int, c *claim, from sender) {
	r.logError(fmt.Sprintf("the request failed after it may have written, so it has an "+
		"unknown outcome. Retries are refused until you release or resolve it: "+
		"principal_id %s, key %s, %s", c.principalID(), c.key(), from.describe()))
	r.event(Failed, status, outcomeUnknown)
}
