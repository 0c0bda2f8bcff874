// Runs a statement in autocommit, and gets rid of connections to a server that has gone silent or
// read-only. docs/protocol.md has the rules, under "Failovers".

package idempotency

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	readOnlyDiscardsPerSecond = 5
	timeToTakeIdleConnection  = 20 * time.Millisecond
)

var errNoReply = errors.New("PostgreSQL did not reply in time")

// patience says how long a statement may take.
type patience struct {
	timeout time.Duration // to get a connection, and then again for the reply
	keyWait time.Duration // how much later the reply comes if PostgreSQL waits for a key

	awaitsCommit bool // the reply has no deadline
}

type connections struct {
	pool *sql.DB
	log  logger

	lock        sync.Mutex
	discardedAt [readOnlyDiscardsPerSecond]time.Time // the oldest comes first
}

// query takes the connection itself. The pool's own QueryRow can repeat a statement in silence,
// and does not tell a lost reply from a server that it has never reached.
func (c *connections) query(p patience, statement string, arguments []any, columns ...any) error {
	if p.timeout <= 0 { // a job in the background has used up its time
		return &databaseError{cause: errNoReply}
	}
	connection, err := c.takeOrReconnect(context.Background(), p.timeout)
	if err != nil {
		return err
	}
	defer connection.Close()

	if p.awaitsCommit {
		err = queryAndCommit(connection, statement, arguments, columns)
	} else {
		err = queryWithin(p.timeout+p.keyWait, connection, statement, arguments, columns)
	}
	if err == nil {
		return nil
	}
	failure := &databaseError{cause: err, wasSent: true}
	switch {
	case errors.Is(err, errNoReply):
		c.discardIdle(err)
	case hasState(err, "25006") && c.mayDiscardReadOnly():
		c.log.warn("discarding a connection, because its server is read-only")
		destroy(connection)
		failure.wasDiscarded = true
	case hasState(err, "42501"): // the session keeps a role that a hook of the pool has set
		destroy(connection)
	case isConnectionLost(failure) && !errors.Is(err, sql.ErrNoRows):
		c.log.warn("lost a connection to PostgreSQL: " + err.Error())
	}
	return failure
}

func (c *connections) takeOrReconnect(
	values context.Context, timeout time.Duration,
) (*sql.Conn, error) {
	connection, err := c.take(values, timeout)
	if errors.Is(err, errNoReply) {
		c.discardIdle(err)
	}
	if err != nil {
		return nil, &databaseError{cause: err}
	}
	return connection, nil
}

// take can meet a silent server too, because pgx pings a connection that has been idle.
func (c *connections) take(values context.Context, timeout time.Duration) (*sql.Conn, error) {
	deadline := time.Now().Add(timeout)
	ctx, cancel := context.WithDeadline(values, deadline)
	defer cancel()
	connection, err := c.pool.Conn(ctx)
	if err != nil && time.Until(deadline) <= 0 { // a dial can time out just before its context
		return nil, fmt.Errorf("%w (%v)", noConnectionWithin(timeout), err)
	}
	return connection, err
}

func noConnectionWithin(timeout time.Duration) error {
	return fmt.Errorf("no connection came within %v, so the pool is exhausted or %w",
		timeout, errNoReply)
}

// discardIdle follows a missed deadline. The idle connections lead to the same server, so each of
// them would probably cost another deadline.
func (c *connections) discardIdle(cause error) {
	c.log.warn("reconnecting, because " + cause.Error())
	for left := c.pool.Stats().Idle; left > 0; left = min(left-1, c.pool.Stats().Idle) {
		// If the time ends during pgx's ping, the pool closes that connection by itself.
		connection, err := c.take(context.Background(), timeToTakeIdleConnection)
		if err == nil {
			destroy(connection)
		}
	}
}

// mayDiscardReadOnly prevents a storm of reconnects while new connections are read-only too.
func (c *connections) mayDiscardReadOnly() bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	if time.Since(c.discardedAt[0]) < time.Second {
		return false
	}
	copy(c.discardedAt[:], c.discardedAt[1:])
	c.discardedAt[len(c.discardedAt)-1] = time.Now()
	return true
}

func queryAndCommit(connection *sql.Conn, statement string, arguments, columns []any) error {
	socket := socketFinderOf(connection)
	return awaitCommit(socket, time.Now().Add(firstTimeout), silenceForKey, func() error {
		row := connection.QueryRowContext(context.Background(), statement, arguments...)
		return row.Scan(columns...)
	})
}

// queryWithin destroys the connection if the statement misses its deadline. The context does not
// come from the request, because a hang-up must not cancel a statement that may commit.
func queryWithin(
	limit time.Duration, connection *sql.Conn, statement string, arguments, columns []any,
) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	forDriver := ctx
	if isLibPq(driverConnectionOf(connection)) { // which would send a cancel request
		forDriver = context.Background()
	}
	interruption := time.AfterFunc(limit+timeToCancel, interrupterOf(connection))
	err := connection.QueryRowContext(forDriver, statement, arguments...).Scan(columns...)
	if interruption.Stop() && ctx.Err() == nil {
		return err
	}
	destroy(connection)
	if err != nil {
		return fmt.Errorf("%w: waited %v", errNoReply, limit)
	}
	return nil
}
