// What the service adds for the rules about failovers: an application's usual ways to recover.

package main

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
)

var (
	applicationTimeout = secondsIn("APPLICATION_TIMEOUT")
	password           atomic.Value
)

// secondsIn returns 0 if the variable is not set.
func secondsIn(variable string) time.Duration {
	return must(time.ParseDuration("0" + os.Getenv(variable) + "s"))
}

func openPool(driverName, dsn string) *sql.DB {
	if applicationTimeout == 0 {
		return must(sql.Open(driverName, dsn))
	}
	if driverName == "postgres" {
		return sql.OpenDB(pqConnector{dsn})
	}
	return stdlib.OpenDB(*must(pgx.ParseConfig(dsn)), stdlib.OptionBeforeConnect(setPassword))
}

func setPassword(_ context.Context, c *pgx.ConnConfig) error {
	c.Password, _ = password.Load().(string)
	return nil
}

// withTimeout gives the request's context the application's deadline.
func withTimeout(r *http.Request) (*http.Request, context.CancelFunc) {
	if applicationTimeout == 0 {
		return r, func() {}
	}
	ctx, cancel := context.WithTimeout(r.Context(), applicationTimeout)
	return r.WithContext(ctx), cancel
}

func dropReadOnlyConnections(cause any) {
	var refusal interface{ SQLState() string }
	err, _ := cause.(error)
	if applicationTimeout != 0 && errors.As(err, &refusal) && refusal.SQLState() == "25006" {
		pool.SetMaxIdleConns(0)
		pool.SetMaxIdleConns(2)
		if nativePool != nil {
			nativePool.Reset()
		}
	}
}

// pqConnector reads the password for each new connection.
type pqConnector struct{ dsn string }

func (pqConnector) Driver() driver.Driver { return &pq.Driver{} }

func (c pqConnector) Connect(ctx context.Context) (driver.Conn, error) {
	current, _ := password.Load().(string)
	connector := must(pq.NewConnector(c.dsn + " password='" + current + "'"))
	connector.Dialer(impatientDialer{})
	return connector.Connect(ctx)
}

// impatientDialer lets TCP notice a silent server, because no context ends a read of lib/pq.
type impatientDialer struct{}

func (d impatientDialer) Dial(network, address string) (net.Conn, error) {
	return d.DialTimeout(network, address, 0)
}

func (impatientDialer) DialTimeout(network, address string, limit time.Duration) (net.Conn, error) {
	const tcpUserTimeout = 18 // on Linux
	milliseconds := int(applicationTimeout.Milliseconds())
	dialer := net.Dialer{Timeout: limit}
	dialer.KeepAliveConfig = net.KeepAliveConfig{
		Enable: true, Idle: time.Second, Interval: time.Second,
	}
	dialer.Control = func(_, _ string, socket syscall.RawConn) error {
		return socket.Control(func(fd uintptr) {
			check(syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, milliseconds))
		})
	}
	return dialer.Dial(network, address)
}
