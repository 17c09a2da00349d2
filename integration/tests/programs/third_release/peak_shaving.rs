//! Absorbing bursts: a burst of log lines goes through a bounded buffer into a topic. A slow actor
//! processes them at its own pace, and a second one resumes where the first was stopped.

use std::time::{Duration, Instant};

use actix::prelude::*;
use ottla::{Batch, Delivery, Engine, EngineError, StartAt, Topic};
use tokio::sync::{mpsc, watch};

const LINES: usize = 20_000;
/// The maximum lines buffered in memory. Beyond that, the sender waits.
const BUFFER: usize = 1_000;

/// Appends the lines that have accumulated, as one batch at a time.
async fn collect(mut lines: mpsc::Receiver<String>, log: Topic) -> Result<usize, EngineError> {
    let mut waiting = Vec::new();
    let mut batches = 0;
    while lines.recv_many(&mut waiting, BUFFER).await > 0 {
        let batch: Batch = waiting.drain(..).collect();
        log.append(batch).await?;
        batches += 1;
    }
    Ok(batches)
}

/// Does slow work for each batch it is sent, and counts the lines.
struct Worker {
    worked: watch::Sender<usize>,
}

impl Actor for Worker {
    type Context = Context<Self>;
}

impl Handler<Delivery> for Worker {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, delivery: Delivery, _: &mut Context<Self>) -> Self::Result {
        let worked = self.worked.clone();
        Box::pin(async move {
            // The next batch stays in the log until this one has been processed.
            tokio::time::sleep(Duration::from_millis(20)).await;
            worked.send_modify(|lines| *lines += delivery.records.len());
        })
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    System::new().block_on(async {
        let engine = Engine::ephemeral().without_listener().start().await?;
        let log = engine.topic("log");
        let (sender, lines) = mpsc::channel(BUFFER);
        let collecting = actix::spawn(collect(lines, log.clone()));

        let begun = Instant::now();
        for n in 0..LINES {
            sender.send(format!("line {n}")).await?;
        }
        drop(sender);
        let batches = collecting.await??;
        println!("{LINES} lines taken as {batches} batches in {:.1?}", begun.elapsed());

        let (worked, mut seen) = watch::channel(0);
        let worker = Worker { worked: worked.clone() }.start();
        let first = log.subscribe(worker.recipient(), StartAt::Earliest).await?;
        seen.wait_for(|lines| *lines > 0).await?;
        // Stop the first worker. A batch that it has not finished stays unacknowledged.
        let positions = first.unsubscribe();
        let done: i64 = positions.values().map(|offset| offset.0).sum();
        println!("the first worker acknowledged {done} lines");

        worked.send_replace(0);
        let worker = Worker { worked }.start();
        let second = log.subscribe(worker.recipient(), StartAt::Offsets(positions)).await?;
        let left = LINES - usize::try_from(done)?;
        seen.wait_for(|lines| *lines >= left).await?;
        println!("the second worked off the other {left} in {:.1?} in all", begun.elapsed());
        let end = log.partition(0).latest().await?;
        assert_eq!(usize::try_from(end.0)?, LINES);
        drop(second);
        engine.stop().await;
        Ok(())
    })
}

#[test]
fn every_line_is_processed() {
    main().expect("it runs");
}
