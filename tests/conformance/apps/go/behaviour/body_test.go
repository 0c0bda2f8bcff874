// Large bodies, and their temporary files.

package behaviour

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"pg-idempotency/idempotency"
)

func upload(boundary, content string) (body, contentType string) {
	const head = "\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\n"
	body = "--" + boundary + head + content + "\r\n--" + boundary + "--\r\n"
	return body, "multipart/form-data; boundary=" + boundary
}

// watchTemporaryFiles makes the test fail if it leaves a file behind, with a name or open.
func watchTemporaryFiles(t *testing.T) {
	folder := t.TempDir()
	t.Setenv("TMPDIR", folder)
	t.Cleanup(func() {
		expect(t, "temporary files", len(must(os.ReadDir(folder))), 0)
		for _, link := range must(filepath.Glob("/proc/self/fd/*")) {
			if target, _ := os.Readlink(link); strings.HasPrefix(target, folder) {
				t.Errorf("%s is still open", target)
			}
		}
	})
}

func TestUploadOf50MegabytesIsReplayedWithANewBoundary(t *testing.T) {
	watchTemporaryFiles(t)
	s := newShop(t, idempotency.Options{})
	s.serveWrapped(func(w http.ResponseWriter, r *http.Request) {
		file, _, _ := r.FormFile("file") // above 32 MB, net/http makes a file too
		defer file.Close()
		hash := sha256.New()
		io.Copy(hash, file)
		fmt.Fprintf(w, "%x", hash.Sum(nil))
	})
	send := func(boundary, content string) response {
		body, contentType := upload(boundary, content)
		return s.post("/", s.key, body, "Content-Type", contentType)
	}
	content := strings.Repeat("0123456789", 5<<20)
	expect(t, "hash", send("one", content).body, fmt.Sprintf("%x", sha256.Sum256([]byte(content))))
	expect(t, "replay", send("another", content).isReplay, true)
	s.expectProblem(send("one", content+"!"), 422, "idempotency_key_reuse")
}

func TestLargeBodyStaysOutOfMemory(t *testing.T) {
	s := newShop(t, idempotency.Options{}).serveWrapped(created)
	body := strings.Repeat("a", 32<<20)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	expect(t, "status", s.post("/", s.key, body).status, 201)
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 16<<20 {
		t.Errorf("%d bytes were allocated", allocated)
	}
}

func TestTemporaryFileGoesAfterAPanic(t *testing.T) {
	watchTemporaryFiles(t)
	s := newShop(t, idempotency.Options{})
	s.serveWrapped(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	_, err := http.DefaultClient.Do(s.request("/", s.key, strings.Repeat("a", 2<<20)))
	<-s.ended
	expect(t, "the connection was cut", err != nil, true)
}

func TestBodyOfUnknownLengthGets413AtTheLimit(t *testing.T) {
	watchTemporaryFiles(t)
	s := newShop(t, idempotency.Options{BodyLimit: 2 << 20}).serveWrapped(created)
	r := s.request("/", s.key, strings.Repeat("a", 2<<20+1))
	r.ContentLength = -1
	refusal := must(http.DefaultClient.Do(r))
	refusal.Body.Close()
	<-s.ended
	expect(t, "events", s.events.with(""), []string{"refused POST / 413 content_too_large"})
	expect(t, "status at the limit", s.post("/", s.key, strings.Repeat("a", 2<<20)).status, 201)
}

func TestMissingTemporaryFolderIsNotTheClientsFault(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	s := newShop(t, idempotency.Options{}).serveWrapped(created)
	s.expectProblem(s.post("/", s.key, strings.Repeat("a", 1<<20+1)), 500, "internal_error")
}

func shopThatReadsBodiesEarly(t *testing.T) *shop {
	s := newShop(t, idempotency.Options{})
	wrapped := s.once.Wrap(http.HandlerFunc(created))
	return s.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.Header.Get("Content-Type"), "multipart/") {
			r.MultipartReader()
		}
		io.Copy(io.Discard, r.Body)
		wrapped.ServeHTTP(w, r)
	}))
}

func TestBodyThatEarlierCodeHasReadIsRefused(t *testing.T) {
	s := shopThatReadsBodiesEarly(t)
	body, uploadType := upload("one", "a")
	for _, contentType := range []string{uploadType, "text/plain"} {
		refusal := s.post("/", s.key, body, "Content-Type", contentType)
		s.expectProblem(refusal, 500, "internal_error")
	}
	expect(t, "lines", len(s.log.with("r.Body = io.NopCloser(bytes.NewReader(body))")), 2)
}

func TestBodyThatEarlierCodeHasRestoredIsProtected(t *testing.T) {
	s := newShop(t, idempotency.Options{})
	wrapped := s.once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Write(must(io.ReadAll(r.Body)))
	}))
	s.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := must(io.ReadAll(r.Body))
		r.Body = io.NopCloser(bytes.NewReader(body))
		wrapped.ServeHTTP(w, r)
	}))
	expect(t, "body that the handler read", s.post("/", s.key, "a").body, "a")
	expect(t, "the retry is a replay", s.post("/", s.key, "a").isReplay, true)
	s.expectProblem(s.post("/", s.key, "b"), 422, "idempotency_key_reuse")
}

func TestChunkedBodyThatEarlierCodeHasReadIsLoggedOnce(t *testing.T) {
	s := shopThatReadsBodiesEarly(t)
	for range 2 {
		r := s.request("/", s.key, "a")
		r.ContentLength = -1
		must(http.DefaultClient.Do(r)).Body.Close()
		<-s.ended
	}
	expect(t, "lines", len(s.log.with("restore r.Body")), 1)
}
