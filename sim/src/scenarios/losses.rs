//! Replicas that lose data.

use std::time::Duration;

use ottla_wire::base::Offset;
use tokio::time::sleep;

use super::driver::{Driver, MOMENT, text, until};
use super::{Scenario, Step, require};
use crate::Fault;
use crate::check::losses::Loss;
use crate::machine::Shutdown;
use crate::net::HostId;

/// What a replica loses.
#[derive(Clone, Copy)]
pub(crate) enum Damage {
    /// Its last records, which were not fsynced.
    Unsynced(Loss),
    /// The directory of the partition.
    PartitionDir,
}

/// The replicas go down one after the other, and the last of them loses acknowledged records. The
/// only one that has them all returns last.
pub(crate) fn last_leader_loses(damage: Damage) -> Scenario {
    Scenario::new(3, async move |driver| {
        driver.write().await?;
        let [laggard, leader, complete] = driver.replicas(&driver.partition);
        driver.fence(laggard, Shutdown::Clean).await?;
        let offset = driver.write().await?;
        driver.fence(complete, Shutdown::Clean).await?;
        inflict(driver, leader, damage, offset).await?;
        for node in [laggard, leader, complete] {
            driver.boot(&[node]).await?;
            sleep(MOMENT).await;
        }
        Ok(())
    })
    .with_separate_quorum()
    .with_leader_fsync(false)
}

/// No replica is known to be complete, so that their logs are compared. The preferred one lags, the
/// last leader has lost its log, and the third has crashed.
pub(crate) fn election_by_log_ends() -> Scenario {
    Scenario::new(3, async |driver| {
        driver.write().await?;
        let [laggard, leader, crashed] = driver.replicas(&driver.partition);
        driver.fence(laggard, Shutdown::Clean).await?;
        let offset = driver.write().await?;
        driver.fence(crashed, Shutdown::Kill).await?;
        inflict(driver, leader, Damage::PartitionDir, offset).await?;
        driver.boot(&[laggard, crashed]).await?;
        driver.boot(&[leader]).await
    })
    .with_separate_quorum()
}

/// The whole ISR crashes, and the leader's segment is cut between two batches, above all of its
/// checkpoints. The other member returns only when no recovery would still wait for it.
pub(crate) fn cut_after_crash() -> Scenario {
    /// Longer than `replica.lag.time.max.ms`.
    const OUTAGE: Duration = Duration::from_secs(35);
    Scenario::new(3, async |driver| {
        driver.write().await?;
        let [leader, complete, laggard] = driver.replicas(&driver.partition);
        driver.fence(laggard, Shutdown::Clean).await?;
        let offset = driver.write().await?;
        for node in [complete, leader] {
            driver.shut_down(node, Shutdown::Kill).await;
        }
        until("both are fenced", || !driver.is_alive(complete) && !driver.is_alive(leader)).await?;
        let checkpoint = driver.checkpoint(leader, "replication-offset-checkpoint");
        require("the last record is not checkpointed", checkpoint <= Some(offset))?;
        let is_lost =
            driver.lose_unsynced(leader, Loss::Files, &driver.partition, offset..).await?;
        require("the last record is not fsynced", is_lost)?;
        driver.boot(&[leader, laggard]).await?;
        sleep(OUTAGE).await;
        driver.boot(&[complete]).await
    })
    .with_separate_quorum()
    .with_leader_fsync(false)
}

/// A reassignment removes the leader, which has the only synced copy, while its successors' disks
/// are slow. They lose power as soon as it has deleted its log.
pub(crate) fn power_loss_after_reassignment() -> Scenario {
    Scenario::new(3, async |driver| {
        driver.write_batches(3).await?;
        let [leader, successors @ ..] = driver.replicas(&driver.partition);
        let mut clocks = Vec::new();
        for node in successors {
            clocks.push(driver.cluster.hold(node).await.clock.clone());
        }
        clocks.iter().for_each(|clock| driver.env.world.slow_work(clock, 200));
        let target = [(driver.partition.clone(), Some(successors.map(i32::from).to_vec()))].into();
        driver.cluster.admin()?.reassign(&target, false).await.map_err(text)?;
        let has_log = || driver.disk(leader).log_dirs(&driver.partition).next().is_some();
        until("the former leader has deleted its log", || !has_log()).await?;
        for node in successors {
            driver.shut_down(node, Shutdown::Kill).await;
        }
        clocks.iter().for_each(|clock| driver.env.world.slow_work(clock, 1));
        for node in successors {
            driver.lose_unsynced(node, Loss::Power, &driver.partition, ..).await?;
        }
        driver.boot(&successors).await
    })
    .with_separate_quorum()
    .with_leader_fsync(true)
}

/// Takes a node down, and makes it lose at least the records from `offset` on.
async fn inflict(driver: &Driver<'_>, node: HostId, damage: Damage, offset: i64) -> Step {
    match damage {
        Damage::Unsynced(loss) => {
            driver.fence(node, Shutdown::Kill).await?;
            let is_lost = driver.lose_unsynced(node, loss, &driver.partition, offset..).await?;
            require("the last record is not fsynced", is_lost)
        }
        Damage::PartitionDir => {
            driver.fence(node, Shutdown::Clean).await?;
            let dir = driver.disk(node).log_dirs(&driver.partition).next().expect("a replica");
            Ok(driver
                .cluster
                .hold(node)
                .await
                .change_files(Loss::Files, |disk| disk.remove_dir(&dir))?)
        }
    }
}

/// The leader epoch of a batch changes, and the scrubber finds that while the other replicas are
/// down.
pub(crate) fn wrong_epoch_without_other_replicas() -> Scenario {
    /// The position of the last byte of the leader epoch in a batch.
    const EPOCH_BYTE: usize = 15;
    /// Longer than two scrubs take, and than a repair waits for records that no replica has.
    const OUTAGE: Duration = Duration::from_secs(15);
    Scenario::new(3, async |driver| {
        driver.write_batches(3).await?;
        let [leader, others @ ..] = driver.replicas(&driver.partition);
        for node in others {
            driver.fence(node, Shutdown::Clean).await?;
        }
        let disk = driver.disk(leader);
        let file = disk.segment_files(&driver.partition).remove(0);
        let second_batch = file.batches()[0].1.len();
        disk.flip(&file.path, (second_batch + EPOCH_BYTE) as u64 * 8 + 7).map_err(text)?;
        sleep(OUTAGE).await;
        driver.boot(&others).await
    })
    .with_separate_quorum()
    .configured_for(Fault::FlipHeaders)
}

/// All brokers lose power, and each a different batch from the middle of its log.
pub(crate) fn lost_pages(brokers: u8) -> Scenario {
    Scenario::new(brokers, async |driver| {
        driver.write_batches(8).await?;
        lose_one_batch_each(driver).await
    })
    .with_leader_fsync(false)
}

/// Like [`lost_pages`], but the lost batches precede the log start offset, so that recovery leaves
/// every log empty.
pub(crate) fn lost_pages_before_log_start() -> Scenario {
    Scenario::new(3, async |driver| {
        driver.write_batches(8).await?;
        let admin = driver.cluster.admin()?;
        driver.cluster.clients.delete_records_before(&admin, &driver.partition, Offset(5)).await;
        let is_stored = |node| driver.checkpoint(node, "log-start-offset-checkpoint") == Some(5);
        until("the log start offset is checkpointed", || (1..=3).all(is_stored)).await?;
        lose_one_batch_each(driver).await
    })
    .with_leader_fsync(false)
}

/// Cuts the power of all brokers. Each loses the batch whose offset is its id.
async fn lose_one_batch_each(driver: &Driver<'_>) -> Step {
    let brokers = driver.cluster.brokers();
    for node in &brokers {
        driver.shut_down(*node, Shutdown::Kill).await;
    }
    for node in &brokers {
        let offset = i64::from(*node);
        let is_lost =
            driver.lose_unsynced(*node, Loss::Power, &driver.partition, offset..=offset).await?;
        require("the batch is not fsynced", is_lost)?;
    }
    driver.boot(&brokers).await
}
