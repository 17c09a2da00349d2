//! Measures a supervised consumer on one partition of an embedded engine: its rate with a handler
//! that waits 10 ms, and its pause after a panic.
//! `cargo run --release --example consumer_speed`

use std::sync::mpsc;
use std::time::{Duration, Instant};

use ottla::Engine;
use ottla::client::{Client, HandlerResult};

const KEYS: u64 = 10_000;
const WAIT: Duration = Duration::from_millis(10);

/// Prints the rate from the consumer's start to its last commit.
async fn slow_handler(client: &Client, concurrency: usize) -> HandlerResult {
    let (name, records) = (format!("slow-{concurrency}"), concurrency as u64 * 200);
    let topic = client.topic::<u64, Vec<u8>>(&name).create(1).await?;
    // Keys are random, so that some records wait for an earlier one with their key.
    let mut state = 1_u64;
    let keys = (0..records).map(|_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) % KEYS
    });
    topic.send_all(keys.map(|key| (key, vec![b'x'; 100]))).await?;
    let started = Instant::now();
    let consumer = topic.consume(&name).concurrency(concurrency).for_each(async |_, _| {
        tokio::time::sleep(WAIT).await;
        Ok(())
    });
    let consumer = consumer.await?;
    consumer.caught_up().await?;
    let rate = records as f64 / started.elapsed().as_secs_f64();
    assert_eq!(consumer.status().handled, records);
    println!("handler waits {WAIT:?}, {KEYS} keys, concurrency {concurrency}: {rate:.0} records/s");
    Ok(consumer.stop().await?)
}

/// Prints the time from a panic to the next call of an exactly-once handler that has output.
async fn panics(client: &Client) -> HandlerResult {
    let input = client.topic::<(), u64>("input").create(1).await?;
    let copies = client.topic::<(), u64>("copies").create(1).await?;
    input.send_all((0..1_010).map(|n| ((), n))).await?;
    let (sender, calls) = mpsc::channel();
    let mut handled = 0;
    let consumer = input.consume("panics").exactly_once().for_each(async move |record, output| {
        sender.send((record.value, Instant::now()))?;
        handled += 1;
        if handled > 10 {
            // Unlike `panic!`, this prints nothing.
            std::panic::resume_unwind(Box::new("planted"));
        }
        Ok(output.send(&copies, (), record.value)?)
    });
    consumer.await?.caught_up().await?;
    let calls: Vec<_> = calls.try_iter().collect();
    let retries = calls.windows(2).filter(|pair| pair[0].0 == pair[1].0);
    let mut pauses: Vec<_> = retries.map(|pair| pair[1].1 - pair[0].1).collect();
    pauses.sort_unstable();
    let count = pauses.len();
    let (median, longest) = (pauses[count / 2], pauses[count - 1]);
    println!("pause after each of {count} panics: median {median:.1?}, longest {longest:.1?}");
    Ok(())
}

#[actix::main]
async fn main() -> HandlerResult {
    let engine = Engine::ephemeral().without_listener().start().await?;
    for concurrency in [1, 256, 1024] {
        slow_handler(&engine.client(), concurrency).await?;
    }
    panics(&engine.client()).await?;
    engine.stop().await;
    Ok(())
}
