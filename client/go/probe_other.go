//go:build !linux

// Only Linux has TCP_USER_TIMEOUT, so other systems keep their own limits.

package idempotency

import "net"

func probe(net.Conn) (stop func()) { return func() {} }
