//! Deleted topics with transactions and compaction are recovered through kills and power losses.

use std::cell::{Cell, RefCell};

use futures_util::future::try_join_all;
use ottla_client::{Admin, HandlerResult, Producer, Route};
use ottla_metadata::reports::{
    BackupProgress, BackupRequest, RecoveryOptions, RecoveryReport, RecoveryRequest,
};
use ottla_runtime::random;
use tokio::time::{sleep, timeout};

use super::*;
use crate::machine::Shutdown;
use crate::mirror_tests::{
    EVENTS, LAST_VALUE, TABLE, producer_config, read, record, start_writer, write,
};
use crate::plan::ALL_MACHINES;

const LIMIT: Duration = Duration::from_secs(400);

pub(crate) async fn take_point(admin: &Admin) -> HandlerResult {
    let mut request = BackupRequest::Now { ticket: None };
    loop {
        match admin.operation(Route::Any, BackupRequest::TAG, &request).await?? {
            BackupProgress::Done(_) => return Ok(()),
            BackupProgress::Pending { ticket, .. } => request = BackupRequest::Now { ticket },
        }
    }
}

async fn recover(
    cluster: &Cluster,
    admin: &Admin,
    topic: &str,
    loses_power: bool,
) -> HandlerResult {
    let options = RecoveryOptions {
        topic: topic.to_owned(),
        name: topic.to_owned(),
        time_ms: None,
        dry_run: false,
    };
    let start = RecoveryRequest::Start(options);
    let _: RecoveryReport = admin.operation(Route::Any, RecoveryRequest::TAG, &start).await??;
    let brokers = cluster.brokers();
    if loses_power {
        // No recovery finishes this early. Afterwards, unsynced records could be lost as usual.
        sleep(Duration::from_millis(random() % 200)).await;
        let mut machines = cluster.hold_all(&brokers).await;
        for machine in &mut machines {
            machine.shut_down(Shutdown::Power).await;
        }
        try_join_all(machines.iter_mut().map(|it| it.boot())).await?;
    }
    for broker in brokers {
        sleep(Duration::from_millis(random() % 1_000)).await;
        cluster.hold(broker).await.inject(Fault::Kill).await?;
    }
    let producer = Producer::start(producer_config(&cluster.clients.config("waiting")))?;
    producer.send(record(topic, "last", LAST_VALUE)).await?.await?;
    Ok(())
}

async fn recover_through_faults(cluster: &Cluster, loses_power: bool) -> HandlerResult {
    cluster.start().await?;
    let client = cluster.clients.config("operator");
    let mut producer = start_writer(&client).await?;
    let is_done = Cell::new(false);
    let stop = async {
        sleep(Duration::from_secs(15)).await;
        is_done.set(true);
    };
    let (committed, ()) = tokio::join!(write(&mut producer, &is_done), stop);
    producer.begin().await?;
    producer.send(record(EVENTS, "open", "never committed")).await?.await?;
    let admin = Admin::start(client)?;
    take_point(&admin).await?;
    admin.delete_topics(&[EVENTS, TABLE]).await?;
    let found = RefCell::default();
    for topic in [EVENTS, TABLE] {
        recover(cluster, &admin, topic, loses_power).await?;
        read(cluster, topic, &found).await?;
    }
    assert_eq!(found.into_inner(), committed?);
    Ok(())
}

/// `OTTLA_TEST_SEEDS` sets the number of runs. With every second seed all nodes lose power, and
/// every third has a single broker.
#[test]
#[ignore = "full"]
fn a_recovered_topic_has_exactly_its_committed_records() {
    let seeds = std::env::var("OTTLA_TEST_SEEDS").map_or(2, |count| count.parse().unwrap());
    let runs = (scenarios::first_seed() + 1..).filter_map(|seed| {
        let result = on_simulation_thread(seed, async move || {
            let machines = if seed.is_multiple_of(3) { 1 } else { 3 };
            let workloads = [Workload::Transactions, Workload::Compaction];
            let options = Options { machines, backup: true, ..tests::options(&[], &workloads) };
            let kills = Event { at: Duration::ZERO, fault: Fault::Kill, machine: ALL_MACHINES };
            let cluster = Cluster::new(seed, &options, &[kills]);
            // Under some seeds, the restore point would expire during the run.
            if Duration::from_millis(cluster.env.config.backup_retention_ms) < LIMIT {
                return None;
            }
            let run = Box::pin(recover_through_faults(&cluster, seed.is_multiple_of(2)));
            let result = timeout(LIMIT, run).await;
            cluster.kill().await;
            let result = result.expect("the run ends").map_err(|error| error.to_string());
            Some((result, check::panics::take()))
        });
        Some((seed, result.transpose()?))
    });
    for (seed, result) in runs.take(seeds) {
        assert_eq!(result, Ok((Ok(()), Vec::new())), "seed {seed}");
    }
}
