//! Reads orders and writes a bill for each, exactly once: the bills and the position in the orders
//! are committed in one transaction. Kill it at any time and start it again.
//! `cargo run --example exactly_once -- DIRECTORY`

use std::path::Path;
use std::time::{Duration, Instant};

use ottla::Engine;

type Outcome = Result<(), Box<dyn std::error::Error>>;

const ORDERS: i64 = 200;

#[actix::main]
async fn run(directory: &Path) -> Outcome {
    let started = Instant::now();
    let builder = Engine::builder().config("log.dirs", directory.display());
    let engine = builder.without_listener().start().await?;
    let orders = engine.client().topic::<(), i64>("orders").create(1).await?;
    let bills = engine.client().topic::<i64, i64>("bills").create(1).await?;
    let placed = engine.topic("orders").partition(0).latest().await?.0;
    orders.send_all((placed..ORDERS).map(|number| ((), number))).await?;

    let output = bills.clone();
    let billing = orders.consume("billing").exactly_once().for_each(async move |order, out| {
        tokio::time::sleep(Duration::from_millis(5)).await;
        println!("billing order {}, {:.0?} after the start", order.value, started.elapsed());
        Ok(out.send(&output, order.value, 280_i64)?)
    });
    let billing = billing.await?;
    billing.caught_up().await?;

    let reader = engine.client().consumer(engine.client().consumer_config(None)).await?;
    reader.assign(&[ottla::client::TopicPartition::new(bills.name(), 0)]);
    for number in 0..ORDERS {
        assert_eq!(reader.next().await?.key.as_deref(), Some(&number.to_be_bytes()[..]));
    }
    println!("each of {ORDERS} orders has one bill");
    engine.stop().await;
    Ok(())
}

#[cfg_attr(test, expect(dead_code, reason = "the test calls `run` with its own directory"))]
fn main() -> Outcome {
    run(std::env::args_os().nth(1).ok_or("usage: exactly_once DIRECTORY")?.as_ref())
}

/// Runs itself as a child process, which is killed after some orders.
#[test]
fn billing_is_exact_across_kills() -> Outcome {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    if let Some(directory) = std::env::var_os("BILLS") {
        return run(directory.as_ref());
    }
    let directory = tempfile::tempdir()?;
    for orders in [10, 35, 50] {
        let mut child = Command::new(std::env::current_exe()?)
            .args(["billing_is_exact_across_kills", "--nocapture"])
            .env("BILLS", directory.path())
            .stdout(Stdio::piped())
            .spawn()?;
        let lines = BufReader::new(child.stdout.take().ok_or("no pipe")?).lines();
        let mut billed = lines.map_while(Result::ok).filter(|it| it.contains("billing order"));
        let last = billed.nth(orders);
        child.kill()?;
        child.wait()?;
        assert!(last.is_some(), "the run ended before {orders} orders");
    }
    run(directory.path())
}
