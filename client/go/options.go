// The options of the middleware, and the rules for single routes.

package idempotency

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"time"
)

// DefaultBodyLimit is the value of [Options.BodyLimit] unless you set it: 2 GB.
const DefaultBodyLimit int64 = 2 << 30

// Options configure an [AtMostOnce]. Their functions are called from several goroutines at once.
type Options struct {
	// Principal returns the id of the authenticated user, so that two users who choose the same
	// key never get each other's response. With an empty id, the request is not protected.
	// [AtMostOnce.Wrap] needs this option, while [AtMostOnce.Claim] gets the id as an argument.
	Principal func(*http.Request) string

	// Tenant returns the id of the request's tenant, or false if it has none. Set it if users of
	// different tenants can have the same id, because they would otherwise share their keys. An
	// empty id is a tenant too. Keys that were stored without a tenant do not replay with one.
	Tenant func(*http.Request) (id string, ok bool)

	// Secret encrypts the stored responses and keys the fingerprints, so that a dump of the
	// database reveals neither a token nor a password. The default is the environment variable
	// IDEMPOTENCY_SECRET. It needs at least 32 bytes, such as those of "openssl rand -hex 32", and
	// the same lasting value in every process. To rotate it, list several with commas: the first
	// encrypts new responses, and the others still replay theirs.
	Secret string

	// Routes returns the rules for a request with a key. If Routes is nil, no rules apply.
	Routes func(*http.Request) Rules

	// KeyRequired gets each write that lacks a key or a user. If it returns true, and Routes does
	// not exclude the request, a user without a key gets a 400, and a key without a user a 401. A
	// request with neither passes, so that your authentication can respond.
	KeyRequired func(*http.Request) bool

	// BodyLimit is the size in bytes above which a request with a key gets a 413. The default is
	// [DefaultBodyLimit]. A body above 1 MiB is buffered in a temporary file.
	BodyLimit int64

	// DatabaseTimeout is how long the package waits for a connection, and for the reply to each of
	// its own statements. A claim also gets the time for which PostgreSQL may wait for the key.
	// After that, the statement is repeated on a new connection. By default, the first try gets 4
	// seconds and the next one 30, or 10 if a finished response is waiting.
	//
	// Those defaults never end a statement that commits, because it may be waiting for a
	// synchronous standby. A second after the request's deadline, the client gets a 503 and the
	// commit continues. When marking first, a finished response leaves after 15 seconds instead.
	//
	// An explicit DatabaseTimeout also ends commits, by closing the socket. But pgx then cancels
	// the statement, and a cancelled commit succeeds without the synchronous standby. So if
	// PostgreSQL has such a standby, a commit of pgx continues, and the client gets a 503 after
	// twice this timeout, plus any time that a claim may wait for its key.
	//
	// In one-transaction mode, the statements after the claim get 30 seconds by default. If the
	// reply to COMMIT is lost, the package asks on a new connection whether it succeeded.
	//
	// With pgx on Linux, the package makes TCP notice a host that vanishes during a commit. In
	// one-transaction mode, that takes this option or a deadline on the request. With lib/pq, or a
	// wrapped driver or socket, set TCP_USER_TIMEOUT in the dialer. lib/pq also needs
	// connect_timeout, because it cannot be interrupted while it logs in.
	DatabaseTimeout time.Duration

	// OnEvent gets each event, for your metrics and alerts. It can be called after the response has
	// been sent. Failures also go to the log, because a person has to act on them.
	OnEvent func(Event)

	// Logger gets failures and unknown outcomes as errors, and advice as warnings. The default is
	// [slog.Default].
	Logger *slog.Logger
}

// Format hides the secret when the options are printed or logged.
func (o Options) Format(state fmt.State, verb rune) {
	if o.Secret != "" {
		o.Secret = "(hidden)"
	}
	type fields Options // without this method
	fmt.Fprintf(state, fmt.FormatString(state, verb), fields(o))
}

func (o Options) secrets() ([]*secret, error) {
	for _, list := range []string{o.Secret, os.Getenv("IDEMPOTENCY_SECRET")} {
		if secrets, err := secretsIn(list); err != nil || len(secrets) > 0 {
			return secrets, err
		}
	}
	return nil, errors.New("there is no secret to encrypt the stored responses. " + howToSetSecret)
}

// Rules say how the requests of one route differ from the others.
type Rules struct {
	// Exclude makes the package ignore the request. Use it for webhooks and logins.
	Exclude bool

	// OneTimeSecret keeps the response out of the database. A retry gets a 409.
	OneTimeSecret bool

	// TemporaryStatuses are statuses from 400 to 599 that free the key, as 401, 428 and 429 always
	// do. The retry then runs, and repeats whatever the handler has written. If you list 500, a
	// panic frees the key too.
	TemporaryStatuses []int

	// Atomic commits the key, the response and all work in [DB.InTx] in one transaction of this
	// pool, which has to lead to the same database as the pool for keys. After a 5xx or a crash,
	// the retry runs, and repeats any effect outside of that transaction.
	//
	// The request holds a connection until it responds. After a conflict or a lost connection, the
	// client gets a 503 and has to retry. Flush does nothing, and Hijack fails. A response above 64
	// MB causes a 500, as does a handler that sends nothing, unless it is inside WrapServer.
	// docs/limits.md lists the responses that are not stored despite a final status.
	Atomic Database

	// TTL is how long a key lives. The default is the setting idempotency.key_ttl.
	TTL time.Duration
}
