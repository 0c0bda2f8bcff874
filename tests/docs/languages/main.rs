// Sends requests by the function in client/examples/languages, on one connection. tests/docs/languages.sh says what the arguments are.
mod keyed_request;

use deadpool_postgres::{Config, PoolConfig};
use keyed_request::*;
use tokio_postgres::NoTls;

#[tokio::main]
async fn main() {
    tokio::spawn(send()).await.unwrap(); // as web servers do
}

async fn send() {
    let a: Vec<String> = std::env::args().collect();
    let config = Config { url: Some(a[1].clone()), pool: Some(PoolConfig::new(1)), ..Default::default() };
    let pool = config.create_pool(None, NoTls).unwrap();
    for a in a[2..].chunks(4) {
        let mut attempts = 0;
        let user = &std::env::var("REQUEST_USER").unwrap();
        let request = Request { user, key: &a[0], action: "orders.create", method: "POST", path: &a[3], body: b"{}" };
        let result = keyed_request(&pool, &request, |transaction| {
            attempts += 1;
            let statement = if attempts == 1 { a[1].clone() } else { "SELECT".to_string() };
            let status = a[2].clone();
            Box::pin(async move {
                transaction.batch_execute("INSERT INTO orders VALUES ('rust')").await?;
                match transaction.batch_execute(&statement).await {
                    Err(error) if statement.contains("wrapped") => Err(deadpool_postgres::PoolError::Backend(error))?,
                    Err(error) if !statement.contains("caught") => Err(error)?,
                    _ => {}
                }
                let (media_type, body): (_, &[u8]) = if status == "200" { ("image/png", b"\x00\xff") } else { ("application/json", br#"{"sku":"rust"}"#) };
                let headers = format!(r#"{{"content-type": "{media_type}", "Location": "/thanks", "Set-Cookie": "a=1"}}"#);
                Ok((status.parse()?, headers, body.to_vec()))
            })
        });
        let (status, headers, body) = result.await.unwrap_or_else(|error| (500, String::new(), format!("{error:?}").into_bytes()));
        let body = if status == 200 { body.iter().map(|byte| format!("{byte:02x}")).collect() } else { String::from_utf8(body).unwrap() };
        println!("{status} {headers} {body} {attempts}");
        pool.get().await.unwrap().execute("INSERT INTO log VALUES ($1)", &[&status]).await.unwrap();
    }
}
