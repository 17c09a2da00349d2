//! Reads orders and writes a bill for each, exactly once: the bills and the position in the orders
//! are committed in one transaction. Kill it at any time and start it again.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use ottla::{Batch, Engine, EngineError, IsolationLevel, Offset, ReadOptions};

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

const ORDERS: i64 = 200;

/// Appends the orders. Each has its offset, so a later run adds only those that are missing.
async fn place_orders(engine: &Engine) -> Outcome<()> {
    let orders = engine.topic("orders").partition(0);
    let mut next = Offset::ZERO;
    while next.0 < ORDERS {
        next = match orders.append_at(next, Batch::value(next.0.to_string())).await {
            Ok(appended) => Offset(appended.last_offset.0 + 1),
            Err(EngineError::OffsetMismatch { end, .. }) => end,
            Err(error) => return Err(error.into()),
        };
    }
    Ok(())
}

/// Bills the orders that are not billed yet.
async fn bill(engine: &Engine, mut report: impl FnMut(&str)) -> Outcome<()> {
    // This aborts the transaction that a killed run has left open.
    let producer = engine.transactional_producer("billing", Duration::from_secs(60)).await?;
    let orders = engine.topic("orders").isolation(IsolationLevel::ReadCommitted).partition(0);
    let (bills, group) = (engine.topic("bills"), engine.group("billing"));
    let mut next = group.committed("orders").await?.get(&0).map_or(Offset::ZERO, |it| it.offset);
    loop {
        let options = ReadOptions { max_bytes: 1_000, ..ReadOptions::default() };
        let read = orders.read_with(next, options).await?;
        if read.records.is_empty() {
            return Ok(());
        }
        let values = read.records.iter().filter_map(|order| order.value.as_deref());
        let batch: Batch = values.map(|order| [b"bill ", order].concat()).collect();
        next = read.next_offset;

        let mut transaction = producer.begin().await?;
        transaction.append(&bills, batch).await?;
        report("wrote bills");
        transaction.send_offsets(&group, "orders", &BTreeMap::from([(0, next)])).await?;
        report("wrote the position");
        transaction.commit().await?;
        report(&format!("committed up to order {next}"));
    }
}

/// Reads the bills as a consumer with this isolation level sees them.
async fn read_bills(engine: &Engine, isolation: IsolationLevel) -> Outcome<Vec<String>> {
    let bills = engine.topic("bills").isolation(isolation).partition(0);
    let last = format!("bill {}", ORDERS - 1);
    let (mut next, mut found) = (Offset::ZERO, Vec::new());
    while found.last() != Some(&last) {
        let read = bills.read_with(next, ReadOptions::wait(Duration::from_secs(1))).await?;
        let values = read.records.into_iter().filter_map(|bill| bill.value);
        found.extend(values.map(|value| String::from_utf8_lossy(&value).into_owned()));
        next = read.next_offset;
    }
    Ok(found)
}

/// Returns how many bills of aborted transactions are in the log.
fn run(directory: &Path, report: impl FnMut(&str)) -> Outcome<usize> {
    actix::System::new().block_on(async {
        let engine = Engine::builder()
            .config("log.dirs", directory.display())
            .config("offsets.topic.num.partitions", 1)
            .config("transaction.state.log.num.partitions", 1)
            .without_listener()
            .start()
            .await?;
        place_orders(&engine).await?;
        bill(&engine, report).await?;

        let committed = read_bills(&engine, IsolationLevel::ReadCommitted).await?;
        let expected: Vec<_> = (0..ORDERS).map(|order| format!("bill {order}")).collect();
        assert_eq!(committed, expected);
        let written = read_bills(&engine, IsolationLevel::ReadUncommitted).await?;
        engine.stop().await;
        Ok(written.len() - committed.len())
    })
}

#[cfg_attr(test, expect(dead_code, reason = "the test calls `run` with its own directory"))]
fn main() -> Outcome<()> {
    let directory = std::env::args_os().nth(1).ok_or("usage: exactly_once DIRECTORY")?;
    let aborted = run(directory.as_ref(), |step| println!("{step}"))?;
    println!("each of {ORDERS} orders has one bill; readers skip {aborted} aborted bills");
    Ok(())
}

/// Runs itself as a child process, which halts after a given number of steps and is then killed.
#[test]
fn every_order_is_billed_once_although_the_process_is_killed_at_each_step() {
    use std::io::{BufRead, BufReader, Read};
    use std::process::{Command, Stdio};

    if let (Some(directory), Ok(steps)) = (std::env::var_os("BILLS"), std::env::var("STEPS")) {
        let mut steps: u32 = steps.parse().expect("a number");
        let halt = |_: &str| {
            steps -= 1;
            if steps == 0 {
                println!("halted");
                // Standard input closes only if the parent has died.
                drop(std::io::stdin().read(&mut [0]));
                std::process::exit(1);
            }
        };
        run(directory.as_ref(), halt).expect("it runs");
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    for steps in [1, 2, 3, 4, 5] {
        let mut child = Command::new(std::env::current_exe().expect("the test program"))
            .args(["every_order_is_billed_once", "--nocapture"])
            .env("BILLS", directory.path())
            .env("STEPS", steps.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("it starts");
        let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let has_halted = lines.any(|line| line.is_ok_and(|line| line.ends_with("halted")));
        child.kill().and_then(|()| child.wait()).expect("it is killed");
        assert!(has_halted, "the run ended before step {steps}");
    }
    let aborted = run(directory.path(), |_| {}).expect("it runs");
    assert!(aborted > 0, "the kills left transactions open");
}
