// The body of a request with a key, which has to be read before the handler can read it.

package idempotency

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
)

// A longer body waits in a temporary file, and counts as bytes even if it is JSON.
const longestBodyInMemory = 1 << 20

// A bodyError is the client's fault, and has the response that says so.
type bodyError struct{ reply reply }

func (e *bodyError) Error() string { return string(e.reply.body) }

var (
	errTooLarge = &bodyError{
		problem(413, "content_too_large", "The body of the request is too long.")}
	errIncomplete = &bodyError{
		problem(400, "bad_request", "The body of the request is incomplete.")}
)

type requestBody struct {
	memory []byte
	file   *os.File // in place of memory
	size   int64
}

// read takes the whole body from the request.
func (b *requestBody) read(r *http.Request, limit int64) error {
	if r.ContentLength > limit {
		return errTooLarge
	}
	if r.Body == nil {
		return nil
	}
	err := b.keep(http.MaxBytesReader(nil, r.Body, limit))
	switch {
	case err == nil:
		return nil
	case errors.As(err, new(*http.MaxBytesError)):
		return errTooLarge
	case errors.As(err, new(*fs.PathError)):
		return fmt.Errorf("the body could not be kept in a temporary file: %w", err)
	}
	return errIncomplete
}

func (b *requestBody) keep(body io.Reader) error {
	start, err := io.ReadAll(io.LimitReader(body, longestBodyInMemory+1))
	if err != nil {
		return err
	}
	if len(start) <= longestBodyInMemory {
		b.memory, b.size = start, int64(len(start))
		return nil
	}
	if b.file, err = os.CreateTemp("", "idempotency-"); err != nil {
		return err
	}
	// Without a name, the file goes even if the process is killed. Windows refuses this.
	_ = os.Remove(b.file.Name())
	b.size, err = io.Copy(b.file, io.MultiReader(bytes.NewReader(start), body))
	return err
}

func (b *requestBody) reader() io.ReadCloser {
	switch {
	case b.size == 0:
		return http.NoBody
	case b.file == nil:
		return io.NopCloser(bytes.NewReader(b.memory))
	}
	return io.NopCloser(io.NewSectionReader(b.file, 0, b.size))
}

func (b *requestBody) close() {
	if b.file != nil {
		_ = b.file.Close()
		_ = os.Remove(b.file.Name())
	}
}
