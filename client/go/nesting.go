// Tells a nested call from a parallel one. Both have the same request, so only the stack differs.

package idempotency

import (
	"reflect"
	"runtime"
)

// runWork calls the function that a handler has passed to InTx.
func runWork(work func() error) error { return work() }

var nameOfRunWork = runtime.FuncForPC(reflect.ValueOf(runWork).Pointer()).Name()

// isInsideWork reports whether runWork is among this goroutine's nearest callers.
func isInsideWork() bool {
	var callers [256]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers[:])])
	for {
		frame, hasMore := frames.Next()
		if frame.Function == nameOfRunWork {
			return true
		}
		if !hasMore {
			return false
		}
	}
}
