// What a handler can do with its ResponseWriter and its context.

package behaviour

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"pg-idempotency/idempotency"
)

func TestResponseIsAsWithoutAKeyAndReplayed(t *testing.T) {
	for name, handler := range map[string]http.HandlerFunc{
		"controller": func(w http.ResponseWriter, r *http.Request) {
			c, later := http.NewResponseController(w), time.Now().Add(time.Hour)
			fmt.Fprint(w, c.SetReadDeadline(later), c.SetWriteDeadline(later), c.EnableFullDuplex())
		},
		"declared trailer": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Trailer", "Checksum")
			io.WriteString(w, "done")
			w.Header().Set("Checksum", "7")
		},
		"trailer after a flush": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/plain")
			w.(http.Flusher).Flush()
			io.WriteString(w, "done")
			w.Header().Set(http.TrailerPrefix+"Checksum", "7")
		},
		"header after the status": func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(201)
			w.Header().Set("Too-Late", "1")
			w.WriteHeader(400)
		},
		"early hints": func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(http.StatusEarlyHints)
			w.WriteHeader(201)
		},
		"body of a 204": func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(204)
			if _, err := io.WriteString(w, "a"); !errors.Is(err, http.ErrBodyNotAllowed) {
				t.Errorf("Write returned %v", err)
			}
		},
		"charset": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/plain; charset=iso-8859-1")
			io.WriteString(w, r.FormValue("a")+r.FormValue("b"))
		},
		"sniffed type": func(w http.ResponseWriter, r *http.Request) {
			io.WriteString(w, "<html>")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, idempotency.Options{}).serveWrapped(handler)
			s.expectReplayed("/?b=%FF", "a=caf%E9", "Content-Type", form+"; charset=iso-8859-1")
		})
	}
}

func TestResponseThatIsNotStoredIsAsWithoutAKey(t *testing.T) {
	megabyte := strings.Repeat("a", 1<<20)
	for name, handler := range map[string]http.HandlerFunc{
		"too large": func(w http.ResponseWriter, r *http.Request) {
			for range 65 {
				io.WriteString(w, megabyte)
			}
		},
		"long stream": func(w http.ResponseWriter, r *http.Request) {
			io.WriteString(w, megabyte)
			w.(http.Flusher).Flush()
			io.WriteString(w, "b")
		},
		"hijacked": func(w http.ResponseWriter, r *http.Request) {
			connection, _, _ := http.NewResponseController(w).Hijack()
			defer connection.Close()
			io.WriteString(connection, "HTTP/1.1 201 Created\r\nContent-Length: 2\r\n\r\nok")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, idempotency.Options{}).serveWrapped(handler)
			s.expectAsWithoutAKey("/", "")
			s.expectProblem(s.post("/", s.key, ""), 409, "response_not_kept")
			expect(t, "failures", len(s.events.with("failed")), 0)
		})
	}
}

func TestResponseThatPostgreSQLRefusesStillClosesItsKey(t *testing.T) {
	s := newShop(t, idempotency.Options{})
	const alter = "ALTER TABLE idempotency.idempotency_keys "
	must(s.keys.Exec(alter +
		"ADD CONSTRAINT no_body CHECK (NOT response_body ? 'base64') NOT VALID"))
	defer func() { must(s.keys.Exec(alter + "DROP CONSTRAINT no_body")) }()
	s.serveWrapped(created)
	s.expectAsWithoutAKey("/", "")
	s.expectProblem(s.post("/", s.key, ""), 409, "response_not_kept")
	expect(t, "lines", len(s.log.with("the response was not stored")), 1)
}

func TestFlushReachesTheClientAndThenAHangUpReachesTheHandler(t *testing.T) {
	s := newShop(t, idempotency.Options{})
	s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "first\n")
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	stream := must(http.DefaultClient.Do(s.request("/", s.key, "")))
	expect(t, "line", must(bufio.NewReader(stream.Body).ReadString('\n')), "first\n")
	stream.Body.Close()
	<-s.ended
	s.expectProblem(s.post("/", s.key, ""), 409, "response_not_kept")
}

// retryAfterALateFlush runs a handler that flushes after its client has gone, and then goes on.
func (s *shop) retryAfterALateFlush(goOn http.HandlerFunc) response {
	s.serve(cancellable(s.once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		hangUp(r)
		io.WriteString(w, "first")
		http.NewResponseController(w).Flush()
		goOn(w, r)
	})))).post("/", s.key, "")
	return s.post("/", s.key, "")
}

func TestResponseThatIsFlushedAfterAHangUpIsReplayed(t *testing.T) {
	s := newShop(t, idempotency.Options{})
	retry := s.retryAfterALateFlush(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, " and last")
	})
	expect(t, "body", retry.body, "first and last")
	expect(t, "replay", retry.isReplay, true)
}

func TestEndlessStreamThatBeginsAfterAHangUpIsStopped(t *testing.T) {
	s := newShop(t, idempotency.Options{})
	retry := s.retryAfterALateFlush(func(_ http.ResponseWriter, r *http.Request) {
		<-r.Context().Done()
	})
	s.expectProblem(retry, 409, "response_not_kept")
}

func TestHandlerKeepsTheDeadlineOfEarlierMiddleware(t *testing.T) {
	s := newShop(t, idempotency.Options{})
	deadline := time.Now().Add(time.Hour)
	wrapped := s.once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		got, _ := r.Context().Deadline()
		fmt.Fprint(w, got.Equal(deadline))
	}))
	s.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithDeadline(r.Context(), deadline)
		defer cancel()
		wrapped.ServeHTTP(w, r.WithContext(ctx))
	}))
	expect(t, "body", s.post("/", s.key, "").body, "true")
}

// This is what http.TimeoutHandler does if the time is over before the claim.
func TestClaimAfterTheEndOfItsRequestLeavesTheKeyFree(t *testing.T) {
	s := newShop(t, idempotency.Options{})
	late := make(chan func() bool, 1)
	s.serve(s.once.WrapServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Slow") != "" {
			late <- func() bool { return s.once.Claim(w, r, "ann") }
			w.WriteHeader(503)
		} else if s.once.Claim(w, r, "ann") {
			created(w, r)
		}
	})))
	s.post("/", s.key, "", "Slow", "1")
	expect(t, "late claim", (<-late)(), false)
	expect(t, "status of the retry", s.post("/", s.key, "").status, 201)
}

type compressed struct {
	http.ResponseWriter
	body io.Writer
}

func (c compressed) Write(data []byte) (int, error) { return c.body.Write(data) }

// compressEarly names its encoding before the handler runs, as many middlewares do.
func compressEarly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Encoding", "gzip")
		body := gzip.NewWriter(w)
		defer body.Close()
		next.ServeHTTP(compressed{w, body}, r)
	})
}

func TestReplaysAndProblemsAreReadableOnEitherSideOfCompression(t *testing.T) {
	for _, side := range []string{"outside", "inside"} {
		t.Run(side, func(t *testing.T) {
			s := newShop(t, idempotency.Options{})
			application := compressEarly(s.once.Wrap(
				http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					s.runs.Add(1)
					w.Header().Set("Content-Type", "text/plain")
					io.WriteString(w, "done")
				})))
			if side == "inside" {
				application = s.once.WrapServer(application)
			}
			expect(t, "body", s.serve(application).expectReplayed("/", "").body, "done")
			s.expectProblem(s.post("/", s.key, "other"), 422, "idempotency_key_reuse")
		})
	}
}
