//! Replicas that miss what the others compact.

use std::time::Duration;

use ottla_runtime::monotonic_ms;
use ottla_wire::base::TopicPartition;
use ottla_wire::record::BatchHeader;
use tokio::time::{Instant, sleep, sleep_until};

use super::driver::{Driver, MOMENT, TIMEOUT, text, until};
use super::{Scenario, Step, require};
use crate::Workload;
use crate::check::ledger::{Content, Sender};
use crate::check::replica;
use crate::machine::Shutdown;
use crate::net::HostId;
use crate::topics::COMPACTED;

const KEY: i32 = 0;
const OTHER_KEY: i32 = 1;
const UNCHANGED_KEY: i32 = 2;

fn partition() -> TopicPartition {
    TopicPartition::new(COMPACTED, 0)
}

/// Produces a record, enters it in the ledger and returns its offset.
async fn write(driver: &Driver<'_>, content: Content) -> Step<i64> {
    let sender = Sender { producer: 0, transaction: None };
    let (id, record) =
        driver.env.ledger.borrow_mut().send(sender, partition(), content, monotonic_ms());
    let offset = driver.produce(record).await?;
    driver.env.ledger.borrow_mut().acknowledge(id, (offset >= 0).then_some(offset));
    Ok(offset)
}

/// Keeps segments rolling until the cleaner of `node` has removed the batch at `offset`.
async fn await_removal(driver: &Driver<'_>, node: HostId, offset: i64) -> Step {
    let deadline = Instant::now() + TIMEOUT;
    while driver.has_batch(node, &partition(), offset) {
        require("the cleaner removes the record", Instant::now() < deadline)?;
        write(driver, Content::Value(OTHER_KEY)).await?;
        sleep(MOMENT * 4).await;
    }
    Ok(())
}

/// A follower is restored from a backup that has a key whose tombstone has since expired.
pub(crate) fn missed_tombstone() -> Scenario {
    Scenario::new(3, async |driver| {
        write(driver, Content::Value(KEY)).await?;
        let [leader, _, follower] = driver.replicas(&partition());
        let backup = driver.disk(follower).backup();
        let tombstone = write(driver, Content::Tombstone(KEY)).await?;
        await_removal(driver, leader, tombstone).await?;
        driver.fence(follower, Shutdown::Clean).await?;
        driver.restore(follower, &backup).await?;
        driver.boot(&[follower]).await?;
        // the final checks would first wait long for the cleaners to agree
        driver.finish().await?;
        replica::scan_all(driver.env);
        let violation = driver.env.ledger.borrow().check().into_iter().next();
        violation.map_or(Ok(()), |violation| Err(violation.into()))
    })
    .with_workload(Workload::Compaction)
}

/// Two replicas remove a value in favour of a later one, which an unclean election then discards.
/// One of them has a full disk when it first tries to truncate its log.
pub(crate) fn unclean_election_after_compaction() -> Scenario {
    /// Longer than a start takes.
    const DELAY: Duration = Duration::from_secs(3);
    Scenario::new(3, async |driver| {
        let first = write(driver, Content::Value(KEY)).await?;
        // without a surviving record after the gap, any truncation would empty the log
        write(driver, Content::Value(UNCHANGED_KEY)).await?;
        let [leader, follower, laggard] = driver.replicas(&partition());
        driver.fence(laggard, Shutdown::Clean).await?;
        let second = write(driver, Content::Value(KEY)).await?;
        await_removal(driver, leader, first).await?;
        await_removal(driver, follower, first).await?;
        // another pass would bring back a checkpoint that the failed truncation has lowered
        driver.configure(COMPACTED, "min.compaction.lag.ms", "3600000").await?;
        driver.fence(follower, Shutdown::Clean).await?;
        driver.fence(leader, Shutdown::Clean).await?;

        driver.boot(&[laggard]).await?;
        sleep(MOMENT).await;
        driver.env.ledger.borrow_mut().excuse(&partition(), second..i64::MAX, monotonic_ms());
        driver.cluster.admin()?.elect_leaders(Some(&[partition()]), true).await.map_err(text)?;
        until("the laggard leads", || driver.leader(&partition()) == Some(laggard)).await?;
        // a broker that already knows of its full disk would not fetch
        let first_response = Instant::now() + DELAY;
        driver.block(laggard, &[follower], DELAY);
        driver.boot(&[leader, follower]).await?;
        sleep_until(first_response).await;
        driver.disk(follower).set_full(true);
        sleep(MOMENT * 5).await;
        driver.disk(follower).set_full(false);
        let has_value = |node| driver.has_batch(node, &partition(), first);
        until("all replicas have the first value", || has_value(leader) && has_value(follower))
            .await?;
        driver.configure(COMPACTED, "min.compaction.lag.ms", "0").await
    })
    .with_workload(Workload::Compaction)
    .with_separate_quorum()
}

/// A replica returns with damage in records that the others have compacted. Their next batch has a
/// leader epoch that it does not know yet.
pub(crate) fn damage_in_records_that_the_others_have_compacted() -> Scenario {
    /// Longer than a repair waits for records that no replica has.
    const SLOW_START: Duration = Duration::from_secs(5);
    Scenario::new(3, async |driver| {
        let damaged = write(driver, Content::Value(KEY)).await?;
        let last = write(driver, Content::Value(KEY)).await?;
        let [node, others @ ..] = driver.replicas(&partition());
        driver.fence(node, Shutdown::Kill).await?;
        require("the replica has both batches", driver.has_batch(node, &partition(), damaged))?;
        write(driver, Content::Value(KEY)).await?;
        for other in others {
            await_removal(driver, other, last).await?;
        }

        let disk = driver.disk(node);
        let file = disk.segment_files(&partition()).remove(0);
        disk.flip(&file.path, BatchHeader::SIZE as u64 * 8).map_err(text)?;
        driver.block(node, &driver.env.topology.voters, SLOW_START);
        // the first attempt at a repair is planned before the replica can catch up
        driver.block(node, &others, SLOW_START * 2);
        driver.boot(&[node]).await
    })
    .with_workload(Workload::Compaction)
    .with_separate_quorum()
}
