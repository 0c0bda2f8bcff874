// Lets TCP tell a host that has vanished from a slow server, whose kernel still answers.

package idempotency

import (
	"crypto/tls"
	"net"
	"syscall"
	"time"
)

type socketOption struct{ level, name int }

var userTimeout = socketOption{syscall.IPPROTO_TCP, 18} // TCP_USER_TIMEOUT, which syscall lacks

// probe makes TCP end the connection after this long without an acknowledgement, instead of up to
// 15 minutes. It changes nothing if the application has set its own TCP_USER_TIMEOUT.
func probe(socket net.Conn, silence time.Duration) (stop func()) {
	probingOptions := map[socketOption]int{
		userTimeout: int(silence.Milliseconds()),
		{syscall.SOL_SOCKET, syscall.SO_KEEPALIVE}:   1,
		{syscall.IPPROTO_TCP, syscall.TCP_KEEPIDLE}:  1,
		{syscall.IPPROTO_TCP, syscall.TCP_KEEPINTVL}: 1,
	}
	earlier := map[socketOption]int{}
	withDescriptor(socket, func(fd int) {
		for option := range probingOptions {
			earlier[option], _ = syscall.GetsockoptInt(fd, option.level, option.name)
		}
	})
	if earlier[userTimeout] != 0 {
		return func() {}
	}
	setOptions(socket, probingOptions)
	return func() { setOptions(socket, earlier) }
}

func setOptions(socket net.Conn, values map[socketOption]int) {
	withDescriptor(socket, func(fd int) {
		for option, value := range values {
			_ = syscall.SetsockoptInt(fd, option.level, option.name, value)
		}
	})
}

// withDescriptor does nothing unless the socket is an open TCP connection.
func withDescriptor(socket net.Conn, use func(fd int)) {
	if encrypted, ok := socket.(*tls.Conn); ok {
		socket = encrypted.NetConn()
	}
	if tcp, ok := socket.(*net.TCPConn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { use(int(fd)) })
		}
	}
}
