// Idempotency-Key for Rust with tokio-postgres and deadpool-postgres. Copy this file.
//
// The function claims the request's key, runs your handler and stores the response in one
// transaction, so a failed request is safe to retry. Set up the database and your service's search
// path as docs/install.md says. Call the function only for a request with a key, because it runs
// the handler again after a conflict or a lost connection. Pass:
// - the user's id, the Idempotency-Key header, and a name for the operation, such as orders.create
// - the method, the path with its query, and the raw body (docs/formats.md normalizes forms)
// - your handler, which returns a status, headers with a Content-Type, and a body
//
// The handler writes through the transaction that it gets, and its status decides whether that
// commits (docs/guarantees.md). It must neither commit nor catch a conflict (SQLSTATE 40001, 40P01
// or 55P03). If the function fails, send a 503 for an unavailable database, and otherwise a 500.
//
// Responses are stored in plain text, and docs/protocol.md says how to seal them. The request's
// body goes to PostgreSQL, so set log_parameter_max_length = 0 if you log all statements. This
// statement derives a key for a payment provider. Its key is the header, and its principal is
// current_setting('app.principal'), unless you set that yourself:
//
//     SELECT idempotency_key(principal::text, idempotency_key_of_header(key)::text, 'charge')
use deadpool_postgres::{Client, Pool, Transaction};

pub struct Request<'a> {
    pub user: &'a str,
    pub key: &'a str,
    pub action: &'a str,
    pub method: &'a str,
    pub path: &'a str,
    pub body: &'a [u8],
}
/// A status, headers as a JSON object, and a body.
pub type Response = (i32, String, Vec<u8>);
pub type Error = Box<dyn std::error::Error + Send + Sync>;
pub type Work<'t> =
    std::pin::Pin<Box<dyn std::future::Future<Output = Result<Response, Error>> + Send + 't>>;

/// Runs a request so that it takes effect once. The handler returns Box::pin(async move { ... }).
pub async fn keyed_request(
    pool: &Pool,
    request: &Request<'_>,
    mut handler: impl for<'t> FnMut(&'t Transaction<'t>) -> Work<'t>,
) -> Result<Response, Error> {
    let mut attempt = 1;
    loop {
        let result = attempt_request(&mut pool.get().await?, request, &mut handler).await;
        if attempt == 4 || !result.as_ref().is_err_and(|error| is_temporary(error.as_ref())) {
            return result;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10 * attempt)).await;
        attempt += 1;
    }
}

async fn attempt_request(
    client: &mut Client,
    r: &Request<'_>,
    handler: &mut impl for<'t> FnMut(&'t Transaction<'t>) -> Work<'t>,
) -> Result<Response, Error> {
    let hash = "SELECT encode(
          coalesce(sha256(f || convert_to(substring($2, '[?](.+)'), 'UTF8')), f), 'hex')
        FROM idempotency_fingerprint($1, split_part($2, '?', 1), $3::bytea) AS f";
    let fingerprint: String = client.query_one(hash, &[&r.method, &r.path, &r.body]).await?.get(0);

    let transaction = client.transaction().await?; // rolls back if it is dropped
    let open = "SELECT next, status, headers::text, coalesce(body, ''), claim::text
        FROM idempotency_open(jsonb_build_object('user', $1::text, 'key', $2::text,
          'action', $3::text, 'fingerprint', $4::text, 'create_principal', $5::boolean))";
    let mut opened =
        transaction.query_one(open, &[&r.user, &r.key, &r.action, &fingerprint, &true]).await?;
    if opened.get::<_, &str>("next") == "commit_and_again" {
        transaction.batch_execute("COMMIT AND CHAIN").await?;
        opened = transaction
            .query_one(open, &[&r.user, &r.key, &r.action, &fingerprint, &false])
            .await?;
    }
    if opened.get::<_, &str>("next") != "run" {
        return Ok((opened.get(1), opened.get(2), opened.get(3)));
    }

    transaction.batch_execute("SAVEPOINT idempotency_handler").await?;
    let (status, headers, body) = handler(&transaction).await?;
    let undone = status >= 400;
    if undone {
        transaction.batch_execute("ROLLBACK TO idempotency_handler").await?;
    }
    let close = "SELECT next, (
          SELECT coalesce(jsonb_object_agg(lower(key), value), '{}')::text
          FROM (SELECT * FROM json_each($3::text::json)
            UNION ALL SELECT * FROM json_each(headers)) AS h), body
        FROM idempotency_close($1::text::json, jsonb_build_object(
          'status', $2::integer, 'headers', $3::text::json, 'undone', $4::boolean), $5)";
    let claim: &str = opened.get("claim");
    let closed = transaction.query_one(close, &[&claim, &status, &headers, &undone, &body]).await?;
    if closed.get::<_, &str>("next") != "commit" {
        return Ok((status, headers, body));
    }
    transaction.commit().await?;
    Ok((status, closed.get(1), closed.get::<_, Option<Vec<u8>>>(2).unwrap_or(body)))
}

fn is_temporary(error: &(dyn std::error::Error + 'static)) -> bool {
    let Some(failure) = error.downcast_ref::<tokio_postgres::Error>() else {
        return error.source().is_some_and(is_temporary);
    };
    let state = failure.code().map_or("", |state| state.code());
    failure.is_closed()
        || ["40001", "40P01", "55P03"].contains(&state)
        || state.starts_with("08")
        || state.starts_with("57P")
}
