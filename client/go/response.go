// The ResponseWriter of a request with a key, which holds the response back until it is stored.

package idempotency

import (
	"bufio"
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
)

// A response above these sizes reaches the client, but is not stored.
const (
	longestResponse = 64 << 20 // the default of idempotency.response_limit
	longestStream   = 1 << 20  // a stream may last for hours, so it gets less memory
)

type mode int

const (
	passing    mode = iota // everything goes to the client, as without a key
	holding                // everything is recorded, and waits for the close
	streaming              // the handler has flushed, so everything is recorded and sent
	discarding             // a replay or a problem will be sent instead
)

// A recording is what the handler has written.
type recording struct {
	status         int         // 0 if it has written nothing
	serverError    int         // a 5xx that it has written, even after another status
	earlierHeaders http.Header // at the time of the claim
	headers        http.Header // at the time of the status, since net/http ignores later ones
	trailers       http.Header
	body           []byte
	isIncomplete   bool
}

// heldResponse shares the headers of the real response. It passes again after its release, because
// Echo's bridge to net/http keeps it, and writes the response of an error to it later.
type heldResponse struct {
	client http.ResponseWriter
	hangUp *hangUp
	// A middleware outside of the exchange has set this Content-Encoding, and will encode all that
	// we send. Any other encoding comes from inside, so it belongs to the recorded body.
	outerEncoding []string

	lock     sync.Mutex // a timeout can respond while another goroutine claims the key
	mode     mode
	isAtomic bool // nothing may leave before the commit
	hasGrace bool // the handler has flushed after its client had gone
	recording
}

func newHeldResponse(w http.ResponseWriter, hangUp *hangUp) *heldResponse {
	return &heldResponse{client: w, hangUp: hangUp, outerEncoding: w.Header()["Content-Encoding"]}
}

func (h *heldResponse) Header() http.Header { return h.client.Header() }

// Unwrap lets http.ResponseController set deadlines and enable full duplex.
func (h *heldResponse) Unwrap() http.ResponseWriter { return h.client }

func (h *heldResponse) WriteHeader(status int) {
	h.lock.Lock()
	defer h.lock.Unlock()
	isFinal := status == http.StatusSwitchingProtocols || 200 <= status && status <= 999
	if isFinal {
		h.setStatus(status)
	}
	if isFinal && status >= 500 {
		h.serverError = status
	}
	if !isFinal || h.mode == passing || h.mode == streaming {
		h.client.WriteHeader(status)
	}
}

func (h *heldResponse) Write(data []byte) (int, error) {
	h.lock.Lock()
	defer h.lock.Unlock()
	h.setStatus(http.StatusOK)
	if h.mode == holding && len(h.body)+len(data) > longestResponse {
		if h.isAtomic {
			h.isIncomplete = true
			return 0, errors.New("idempotency: the response is too long to store")
		}
		h.beginStream()
	}
	if h.mode == streaming && len(h.body)+len(data) > longestStream {
		h.stopRecording()
	}

	switch {
	case h.mode == passing:
		return h.client.Write(data)
	case h.mode == discarding:
		return len(data), nil
	case h.status == http.StatusNoContent || h.status == http.StatusNotModified:
		return 0, http.ErrBodyNotAllowed
	}
	h.body = append(h.body, data...)
	if h.mode == holding {
		return len(data), nil
	}
	count, err := h.client.Write(data)
	if err != nil {
		h.stopRecording()
	}
	return count, err
}

func (h *heldResponse) Flush() { _ = h.FlushError() }

func (h *heldResponse) FlushError() error {
	h.lock.Lock()
	defer h.lock.Unlock()
	if h.mode == discarding {
		return nil
	}
	h.setStatus(http.StatusOK)
	if h.mode == holding && h.isAtomic {
		return nil
	}
	if h.mode == holding && h.hangUp.isHidden() && len(h.body) <= longestStream {
		if !h.hasGrace {
			h.hasGrace = true
			h.hangUp.showAfterGrace()
		}
		return nil // only the retry will read this response
	}
	h.beginStream()
	return http.NewResponseController(h.client).Flush()
}

// Hijack leaves the response to the handler, so retries learn only that it was not kept.
func (h *heldResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	h.lock.Lock()
	defer h.lock.Unlock()
	if h.isAtomic {
		return nil, nil, http.ErrNotSupported
	}
	if h.status != 0 {
		h.beginStream()
	}
	connection, buffers, err := http.NewResponseController(h.client).Hijack()
	if err == nil {
		h.setStatus(http.StatusSwitchingProtocols)
		h.stopRecording()
	}
	return connection, buffers, err
}

// CloseNotify is deprecated in net/http, but Gin's Stream panics without it.
func (h *heldResponse) CloseNotify() <-chan bool {
	closed := make(chan bool, 1)
	context.AfterFunc(h.hangUp.ctx, func() { closed <- true })
	return closed
}

// hold begins the recording. If the response has begun before, only its status is known.
func (h *heldResponse) hold(isAtomic bool) {
	h.lock.Lock()
	defer h.lock.Unlock()
	if h.status != 0 {
		h.isIncomplete = true
		h.hangUp.show()
		return
	}
	h.mode, h.isAtomic = holding, isAtomic
	h.earlierHeaders = h.Header().Clone()
	h.resetEncoding(h.earlierHeaders)
}

func (h *heldResponse) discard() {
	h.lock.Lock()
	defer h.lock.Unlock()
	h.mode = discarding
}

func (h *heldResponse) defaultTo(status int) {
	h.lock.Lock()
	defer h.lock.Unlock()
	h.setStatus(status)
}

func (h *heldResponse) recorded() recording {
	h.lock.Lock()
	defer h.lock.Unlock()
	recorded := h.recording
	recorded.trailers = trailersOf(h.headers, h.Header())
	hasLostClient := h.mode == streaming && h.hangUp.client.Err() != nil
	isGraceOver := h.hasGrace && h.hangUp.ctx.Err() != nil
	if hasLostClient || isGraceOver { // the handler may have stopped early
		recorded.isIncomplete = true
	}
	return recorded
}

// release sends the handler's response, with these headers of ours.
func (h *heldResponse) release(added map[string]string) {
	h.lock.Lock()
	defer h.lock.Unlock()
	if h.mode == holding && h.status != 0 {
		for name, value := range added {
			h.headers.Set(name, value)
		}
		h.sendHeld()
	}
	h.mode = passing
}

// takeBack drops the handler's response and its headers, unless the client has a part of it.
func (h *heldResponse) takeBack() bool {
	h.lock.Lock()
	defer h.lock.Unlock()
	if h.mode != holding {
		return false
	}
	replaceHeaders(h.Header(), h.earlierHeaders)
	return true
}

// replace sends the reply in place of all that was written, or will be.
func (h *heldResponse) replace(with reply) {
	h.lock.Lock()
	defer h.lock.Unlock()
	h.mode = discarding
	h.resetEncoding(h.Header())
	with.send(h.client)
}

// The callers of the following methods hold the lock.

func (h *heldResponse) setStatus(status int) {
	if h.status != 0 {
		return
	}
	h.status = status
	if h.mode == holding {
		h.headers = h.Header().Clone()
	}
}

func (h *heldResponse) resetEncoding(headers http.Header) {
	headers.Del("Content-Encoding")
	if h.outerEncoding != nil {
		headers["Content-Encoding"] = h.outerEncoding
	}
}

func (h *heldResponse) beginStream() {
	if h.mode == holding {
		h.mode = streaming
		h.hangUp.show()
		h.sendHeld()
	}
}

func (h *heldResponse) stopRecording() {
	h.mode, h.body, h.isIncomplete = passing, nil, true
}

func (h *heldResponse) sendHeld() {
	final := h.Header().Clone()
	replaceHeaders(h.Header(), h.headers)
	h.client.WriteHeader(h.status)
	if len(h.body) > 0 {
		_, _ = h.client.Write(h.body) // a client that has gone will retry
	}
	for name, values := range trailersOf(h.headers, final) {
		if _, hasPrefix := final[http.TrailerPrefix+name]; hasPrefix {
			name = http.TrailerPrefix + name
		}
		h.Header()[name] = values
	}
}
