// The log, and the warnings that it gets once per route.

package idempotency

import (
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// A logger writes to Options.Logger. Without that option, it looks up slog's default for each line,
// because an application can set the default after it has called New.
type logger struct{ chosen *slog.Logger }

func (l logger) warn(text string)  { l.target().Warn("idempotency: " + text) }
func (l logger) error(text string) { l.target().Error("idempotency: " + text) }

func (l logger) target() *slog.Logger {
	if l.chosen != nil {
		return l.chosen
	}
	return slog.Default()
}

func (once *AtMostOnce) logMissingUser(r *http.Request) {
	if once.routesWithoutUser.add(r) {
		once.reporterFor(r).warn("the request has a key but no user, so it is not protected. " +
			"Pass a user to the middleware, or give the route the rule Exclude")
	}
}

func (once *AtMostOnce) logRefusedKey(r *http.Request) {
	if once.routesWithoutUser.add(r) {
		once.reporterFor(r).warn("the route requires a key, so a key without a user gets a 401. " +
			"Pass a user to the middleware, or give the route the rule Exclude")
	}
}

func (once *AtMostOnce) logEmptyBody(r *http.Request) {
	if once.routesWithoutBody.add(r) {
		once.reporterFor(r).warn("a body of unknown length was empty. If earlier code has read " +
			"it, a different request with the same key gets this response, so restore r.Body")
	}
}

func (once *AtMostOnce) logMissingInTx(r *http.Request) {
	if once.routesWithoutTx.add(r) {
		once.reporterFor(r).warn("the route is Atomic, but its handler ran no statement through " +
			"InTx, so a retry after a failure can repeat its writes")
	}
}

// logEarlySuccess is for Wrap without WrapServer, which cannot see an outer middleware's commit.
// database/sql rolls a transaction back when its context ends, so each such request is named.
func (once *AtMostOnce) logEarlySuccess(a *attempt, hasContextEnded bool) {
	const remedy = "Put WrapServer around your middleware"
	if hasContextEnded {
		a.report.warn(fmt.Sprintf("the request succeeded after its context had ended. If outer "+
			"middleware has a transaction, retries may get a success that was rolled back: "+
			"principal_id %s, key %s. %s", a.claim.principalID(), a.claim.key(), remedy))
		return
	}
	once.adviceAboutWrap.Do(func() {
		once.log.warn("Wrap stores a success before outer middleware has finished, so retries " +
			"get that success even if the middleware fails to commit. " + remedy)
	})
}

// logDroppedCookie ignores the cookies of earlier middleware, which sets them for a replay too.
func (once *AtMostOnce) logDroppedCookie(r *http.Request, response recording) {
	for _, cookie := range response.headers.Values("Set-Cookie") {
		if slices.Contains(response.earlierHeaders.Values("Set-Cookie"), cookie) {
			continue
		}
		if once.routesWithCookie.add(r) {
			once.reporterFor(r).warn(fmt.Sprintf(
				"the handler set a cookie, and a replay lacks the cookie %.200q", nameOf(cookie)))
		}
		return
	}
}

// nameOf never returns a value, which is all that a cookie without a name has.
func nameOf(cookie string) string {
	pair, _, _ := strings.Cut(cookie, ";")
	if name, _, hasName := strings.Cut(pair, "="); hasName {
		return name
	}
	return ""
}

const mostRoutes = 1000 // a client can invent paths

// Only tells whether a warning is new, and is never shown. It spares segments such as v2, because
// two routes that count as one would share a warning.
var idInPath = regexp.MustCompile(`/(\d[^/]*|[\da-fA-F-]{16,})`)

// A routeSet has the routes that a warning has named.
type routeSet struct {
	lock   sync.Mutex
	routes map[string]bool
}

// add reports whether the request's route is new.
func (s *routeSet) add(r *http.Request) bool {
	route := fmt.Sprintf("%.200s", idInPath.ReplaceAllString(actionOf(r), "/*"))
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.routes[route] || len(s.routes) >= mostRoutes {
		return false
	}
	if s.routes == nil {
		s.routes = map[string]bool{}
	}
	s.routes[route] = true
	return true
}
