// Package idempotency lets clients retry their writes. A request with the header Idempotency-Key
// runs at most once, and each retry gets the first response, which is stored in PostgreSQL.
// The response is encrypted with a secret that PostgreSQL never sees (see [Options.Secret]).
//
// By default, the package marks first: it marks the key before the handler runs, so it need not see
// the handler's writes. It therefore works with any ORM, and covers emails and jobs too. The price
// is that after a 5xx, a 408, a panic or a crash, retries get a 409 outcome_unknown, even if
// nothing was written. A 401, 428 or 429 lets the retry run, and other responses are replayed.
//
// A route with [Rules.Atomic] has no unknown outcomes, because the key, the response and the writes
// in [DB.InTx] commit together. Use that for routes that move money.
//
// Put [AtMostOnce.WrapServer] around your router and its middleware, so that a response is stored
// only when they have finished. After your authentication, add [AtMostOnce.Wrap] in net/http or
// chi, or call [AtMostOnce.Claim] in Echo or Gin.
//
// Call [AtMostOnce.Shutdown] before the process exits. For messages, webhooks and jobs, use
// [HandleOnce].
//
// # Frameworks
//
// In chi, serve once.WrapServer(router), and add the middleware after your authentication:
//
//	router.Use(authenticate, once.Wrap)
//
// Echo and Gin can respond after their middleware has returned, so pass once.WrapServer(router) to
// an http.Server. Claim the key after your authentication, which here has set "user". In Echo 4
// (version 5 takes a *echo.Context):
//
//	api.Use(func(next echo.HandlerFunc) echo.HandlerFunc {
//		return func(c echo.Context) error {
//			user, _ := c.Get("user").(string)
//			if !once.Claim(c.Response(), c.Request(), user) {
//				return nil
//			}
//			return next(c)
//		}
//	})
//
// In Gin:
//
//	api.Use(func(c *gin.Context) {
//		if !once.Claim(c.Writer, c.Request, c.GetString("user")) {
//			c.Abort()
//		}
//	})
//
// # Logins and one-time secrets
//
// A replay lacks cookies, so exclude logins. If a route shows a secret only once, say so, and its
// retries get a 409. Keep all rules, including Atomic, in this one function:
//
//	options.Routes = func(r *http.Request) idempotency.Rules {
//		return idempotency.Rules{
//			Exclude:       r.URL.Path == "/login",
//			OneTimeSecret: r.URL.Path == "/tokens",
//		}
//	}
//
// # One transaction with pgxpool, sqlc and GORM
//
// For a pgxpool, make the DB like this:
//
//	db := idempotency.Pgx(pool.Begin)
//
// Inside [DB.InTx], run the queries of sqlc on:
//
//	queries.WithTx(tx)
//
// With GORM, write this inside InTx:
//
//	session := orm.WithContext(r.Context())
//	session.Statement.ConnPool = tx
//	return session.Create(&Order{SKU: sku}).Error
//
// With PrepareStmt, open GORM on the pool of InTx, because a statement that another pool has
// prepared fails in this transaction. On this session, GORM ignores the isolation level that you
// pass to Transaction, even without a key, because it only sets a savepoint. So give such a route
// its own DB, for both [Rules.Atomic] and InTx:
//
//	db := idempotency.SQL(pool, &sql.TxOptions{Isolation: sql.LevelSerializable})
//
// If the hooks of InTx's pool take a tenant from the context, set that tenant before Wrap or Claim.
//
// # Failovers
//
// If your pool keeps read-only sessions after a switchover, each request that is marked first fails
// on them, and becomes an unknown outcome. So open all pools with a connector that drops them:
//
//	config, err := pgx.ParseConfig("dbname=shop connect_timeout=5")
//	if err != nil {
//		log.Fatal(err)
//	}
//	dropReadOnly := stdlib.OptionResetSession(func(_ context.Context, c *pgx.Conn) error {
//		status := c.PgConn().ParameterStatus
//		if status("default_transaction_read_only") == "on" || status("in_hot_standby") == "on" {
//			return driver.ErrBadConn
//		}
//		return nil
//	})
//	connector := stdlib.GetConnector(*config, dropReadOnly)
//
// With pgxpool, put that check into PrepareConn. With lib/pq, drop idle connections after SQLSTATE
// 25006. Also give each request's context a deadline before our middleware, so that a silent server
// cannot block it.
//
// Cutting a connection makes pgx cancel its statement, and a cancelled commit succeeds without the
// synchronous standby. So when a deadline passes, the client gets a 503 and the commit goes on. If
// the database's host has vanished, that commit keeps its connection until TCP gives up, which can
// take 15 minutes. With an unwrapped pgx on Linux, we make TCP give up after five seconds of
// silence, or in one transaction after ten seconds once your time limit has passed. A longer
// TCP_USER_TIMEOUT in your dialer overrides ours. pgx then tries to cancel the commit for 15
// seconds, and pgxpool waits for that. If the host returns in those 15 seconds while its standby is
// still down, a client can get a success that the standby lacks.
//
// # Limits
//
// gRPC is not supported, because it sends its errors with the status 200. [DB.InTx] and
// [Rules.Atomic] describe the limits of one-transaction mode.
//
// A key changes how the request is handled:
//   - The whole body is read before the handler runs, so extend a read deadline earlier, and do not
//     let a full-duplex client wait for the response before it ends its body. Earlier middleware
//     may parse a form or an upload, but must restore any other r.Body that it reads.
//   - A retry must send the same bytes, except for an upload's boundary and the formatting of JSON
//     up to 1 MiB. A number with hundreds of digits can have a different fingerprint in Go than in
//     PostgreSQL.
//   - Our statements carry the context's values only in InTx's pool, and only while the key is
//     being claimed. So the hooks and tracers of both pools must accept a context without a tenant.
//     A role that a hook of InTx's pool switches to needs idempotency_grant. That lets it read
//     the rows of all keys, unless the key table has row-level security.
//   - Middleware outside of ours sees an empty r.Pattern.
//   - A client disconnect cancels the handler's context only when marking first, and only after a
//     Flush. If the client disconnected before the first Flush, the handler gets 10 seconds to
//     finish its response for the retry.
//
// It also affects the response:
//   - A stored response gets Cache-Control: no-store, unless the handler has set that header. A
//     flushed response is sent before it is stored, so only its replay gets the header.
//   - A replay includes trailers, but not cookies.
//   - When marking first, retries get a 409 response_not_kept after Hijack, a response above 64
//     MB, or a flushed response that is interrupted or exceeds 1 MiB.
package idempotency

// Version is the version of pg_idempotency that this package belongs to.
const Version = "2.1.0"
