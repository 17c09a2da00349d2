//! An idempotent consumer: each effect and its key go into SQLite in one transaction, so a
//! duplicate delivery finds its key and is skipped.
//! `cargo run --example deduplicate`

use std::path::Path;

use ottla::Engine;
use ottla::client::{HandlerResult, Output, RecordHandler, TypedRecord};
use rusqlite::Connection;

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

const PAYMENTS: i64 = 2_000;

/// Books payments. SQLite may block, because a consumer has a thread of its own.
struct Cashier(Connection);

fn open(path: &Path) -> rusqlite::Result<Connection> {
    let database = Connection::open(path)?;
    // The example turns fsync off: it need not survive a power loss.
    database.execute_batch(
        "PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF;
         CREATE TABLE IF NOT EXISTS payment (id TEXT PRIMARY KEY, cents INTEGER NOT NULL);
         CREATE TABLE IF NOT EXISTS till (cents INTEGER NOT NULL);
         INSERT INTO till SELECT 0 WHERE NOT EXISTS (SELECT * FROM till);",
    )?;
    Ok(database)
}

impl RecordHandler<String, i64> for Cashier {
    async fn handle(&mut self, payment: TypedRecord<String, i64>, _: &mut Output) -> HandlerResult {
        let transaction = self.0.transaction()?;
        let insert = "INSERT OR IGNORE INTO payment (id, cents) VALUES (?1, ?2)";
        if transaction.execute(insert, (&payment.key, payment.value))? == 1 {
            transaction.execute("UPDATE till SET cents = cents + ?1", [payment.value])?;
        }
        Ok(transaction.commit()?)
    }
}

fn main() -> Outcome<()> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("till.db");
    actix::System::new().block_on(async {
        let engine = Engine::ephemeral().without_listener().start().await?;
        let payments = engine.client().topic::<String, i64>("payments").create(3).await?;
        // Every third payment is sent twice, like a retry after a lost response.
        let sent = (0..PAYMENTS).chain((0..PAYMENTS).step_by(3));
        payments.send_all(sent.map(|cents| (format!("payment {cents}"), cents))).await?;

        let till = path.clone();
        let cashier = move || Cashier(open(&till).expect("the database opens"));
        let consumer = payments.consume("cashiers").start(cashier).await?;
        consumer.caught_up().await?;

        let database = open(&path)?;
        let count = "SELECT count(*), (SELECT cents FROM till) FROM payment";
        let booked: (i64, i64) =
            database.query_row(count, [], |row| Ok((row.get(0)?, row.get(1)?)))?;
        assert_eq!(booked, (PAYMENTS, PAYMENTS * (PAYMENTS - 1) / 2));
        println!("each of {PAYMENTS} payments is booked once");
        engine.stop().await;
        Ok(())
    })
}

#[test]
fn every_payment_is_booked_once() {
    main().expect("it runs");
}
