// Sends requests by the function in docs/languages.md, on one connection. Called by tests/docs/languages.sh, which says what the arguments are.
use deadpool_postgres::{Client, Config, Pool, PoolConfig, Transaction};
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
        let principal = "01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa";
        let request = Request { principal, key: &a[0], action: "orders.create", method: "POST", path: &a[3], body: b"{}" };
        let result = keyed_request(&pool, &request, |transaction| {
            attempts += 1;
            let statement = if attempts == 1 { a[1].clone() } else { "SELECT".to_string() };
            let status = a[2].clone();
            Box::pin(async move {
                transaction.batch_execute("INSERT INTO orders VALUES ('rust')").await?;
                transaction.batch_execute(&statement).await?;
                Ok((status.parse()?, "{\"sku\":\"rust\"}".to_string()))
            })
        });
        let (status, headers, body) = result.await.unwrap_or_else(|error| (500, String::new(), Some(format!("{error:?}"))));
        println!("{status} {headers} {} {attempts}", body.unwrap_or_default());
        pool.get().await.unwrap().execute("INSERT INTO log VALUES ($1)", &[&status]).await.unwrap();
    }
}
