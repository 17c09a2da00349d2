//! Absorbing bursts: a burst of jobs goes into a topic at once, and slow handlers work it off at
//! their own pace. A second consumer resumes where the first was stopped.
//! `cargo run --example peak_shaving`

use std::time::{Duration, Instant};

use ottla::Engine;
use tokio::sync::watch;

const JOBS: u32 = 5_000;

#[actix::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let engine = Engine::ephemeral().without_listener().start().await?;
    let jobs = engine.client().topic::<u32, String>("jobs").create(1).await?;
    let begun = Instant::now();
    jobs.send_all((0..JOBS).map(|id| (id, "resize the image"))).await?;
    println!("{JOBS} jobs accepted in {:.1?}", begun.elapsed());

    let (done, mut progress) = watch::channel(std::collections::BTreeSet::new());
    let start_workers = || {
        let done = done.clone();
        // Jobs with different keys run concurrently, although there is one partition.
        jobs.consume("workers").concurrency(100).for_each(async move |job, _| {
            tokio::time::sleep(Duration::from_millis(10)).await;
            done.send_if_modified(|done| done.insert(job.key));
            Ok(())
        })
    };
    let first = start_workers().await?;
    progress.changed().await?;
    first.stop().await?;
    println!("the first consumer finished {} jobs", progress.borrow().len());

    let second = start_workers().await?;
    second.caught_up().await?;
    println!("the second finished the rest after {:.1?}", begun.elapsed());
    assert_eq!(progress.borrow().len(), JOBS as usize);
    engine.stop().await;
    Ok(())
}

#[test]
fn every_line_is_processed() {
    main().expect("it runs");
}
