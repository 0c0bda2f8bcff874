// Package idempotency lets clients retry their writes. A request with the header Idempotency-Key
// runs at most once, and each retry gets the first response, which is stored in PostgreSQL.
// The response is encrypted with a secret that PostgreSQL never sees (see [Options.Secret]).
//
// By default, the key is marked before the handler runs, so the package need not see the handler's
// writes. It therefore works with any ORM, and covers emails and jobs too. The price is that after
// a 5xx, a 408, a panic or a crash, retries get a 409 outcome_unknown, even if nothing was written.
//
// A route with [Rules.Atomic] has no unknown outcomes, because the key, the response and the writes
// in [DB.InTx] commit together. Use that for routes that move money.
//
// Put [AtMostOnce.WrapServer] around your router and its middleware, so that a response is stored
// only when they have finished. After your authentication, add [AtMostOnce.Wrap] in net/http or
// chi, or call [AtMostOnce.Claim] in Echo or Gin. README.md has an example for each.
//
// Call [AtMostOnce.Shutdown] before the process exits. For messages, webhooks and jobs, use
// [HandleOnce].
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
//   - A client disconnect cancels the handler's context only in at-most-once mode, and only after a
//     Flush. If the client disconnected before the first Flush, the handler gets 10 seconds to
//     finish its response for the retry.
//
// It also affects the response:
//   - A stored response gets Cache-Control: no-store, unless the handler has set that header. A
//     flushed response is sent before it is stored, so only its replay gets the header.
//   - A replay includes trailers, but not cookies.
//   - In at-most-once mode, retries get a 409 response_not_kept after Hijack, a response above 64
//     MB, or a flushed response that is interrupted or exceeds 1 MiB.
package idempotency

// Version is the version of pg_idempotency that this package belongs to.
const Version = "2.0.0"
