//go:build !linux

// Only Linux has TCP_USER_TIMEOUT, so other systems keep their own limits.

package idempotency

import (
	"net"
	"time"
)

func probe(net.Conn, time.Duration) (stop func()) { return func() {} }
