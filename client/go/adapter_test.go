package idempotency

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func TestShutdownWaitsForAHandlerThatOutlivesItsRequest(t *testing.T) {
	once := New(nil, Options{
		Secret:    firstSecret,
		Principal: func(*http.Request) string { return "ann" },
		Routes:    func(*http.Request) Rules { return Rules{Exclude: true} }, // needs no database
	})
	ctx, hangUp := context.WithCancel(context.Background())
	defer hangUp()
	finish := make(chan struct{})
	handler := once.Wrap(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		hangUp()
		<-finish
	}))
	request := httptest.NewRequest(http.MethodPost, "/", nil).WithContext(ctx)
	request.Header.Set("Idempotency-Key", "order-1")
	once.WrapServer(http.TimeoutHandler(handler, time.Hour, ""))(httptest.NewRecorder(), request)

	if err := once.Shutdown(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("while the handler ran, Shutdown returned %v", err)
	}
	close(finish)
	if err := once.Shutdown(context.Background()); err != nil {
		t.Errorf("after the handler, Shutdown returned %v", err)
	}
}
