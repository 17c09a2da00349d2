//! Batches that are damaged on their leader while their producer waits for a response.

use std::time::Duration;

use futures_util::future::{try_join, try_join3};
use ottla_wire::record::BatchHeader;
use tokio::time::sleep;

use super::driver::{Driver, MOMENT, TIMEOUT, text, until};
use super::{Scenario, Step, require};
use crate::machine::Shutdown;
use crate::net::{CLIENTS, HostId};
use crate::topics::TOPIC;

/// Flips a bit in the records of the batch at `offset`.
fn damage_batch(driver: &Driver<'_>, node: HostId, offset: i64) -> Step {
    let disk = driver.disk(node);
    let file = disk.segment_files(&driver.partition).remove(0);
    let batches = file.batches();
    require("the first segment has the batch", batches.iter().any(|(base, _)| *base == offset))?;
    let earlier = batches.iter().take_while(|(base, _)| *base < offset);
    let position: usize = earlier.map(|(_, batch)| batch.len()).sum();
    Ok(disk.flip(&file.path, (position + BatchHeader::SIZE) as u64 * 8).map_err(text)?)
}

/// A batch is damaged before any follower has fetched it, so that the leader abandons it. The
/// quorum is down meanwhile, or the leader would hand over first.
pub(crate) fn unreplicated_batch() -> Scenario {
    /// Longer than a fetch waits at the leader.
    const FETCH_WAIT: Duration = Duration::from_secs(1);
    /// Longer than a repair waits for records that no replica has.
    const OUTAGE: Duration = Duration::from_secs(12);
    Scenario::new(3, async |driver| {
        let offset = driver.write().await? + 1;
        let [leader, followers @ ..] = driver.replicas(&driver.partition);
        for follower in followers {
            driver.block(follower, &[leader], FETCH_WAIT + MOMENT * 3);
        }
        sleep(FETCH_WAIT).await;
        let fault = async {
            let has_batch = |node| driver.has_batch(node, &driver.partition, offset);
            until("the leader has the batch", || has_batch(leader)).await?;
            require("no follower has the batch", !followers.into_iter().any(has_batch))?;
            let batch = &driver.disk(leader).batches(&driver.partition)[&offset];
            driver.env.history.borrow_mut().allow_gap(driver.partition.partition, offset, batch);
            damage_batch(driver, leader, offset)?;
            let voters = &driver.env.topology.voters;
            for voter in voters {
                driver.shut_down(*voter, Shutdown::Kill).await;
            }
            sleep(OUTAGE).await;
            driver.boot(voters).await
        };
        try_join(driver.write(), fault).await?;
        driver.write_batches(1).await
    })
    .with_separate_quorum()
}

/// The last member of the ISR crashes, and returns with damage in a batch that is then retried. The
/// replicas that have it intact return later.
pub(crate) fn retry_before_repair() -> Scenario {
    /// Long enough for the producer to find the leader again.
    const OUTAGE: Duration = Duration::from_secs(5);
    Scenario::new(3, async |driver| {
        driver.configure(TOPIC, "min.insync.replicas", "1").await?;
        let offset = driver.write().await? + 1;
        let [leader, followers @ ..] = driver.replicas(&driver.partition);
        driver.block(leader, &[CLIENTS], TIMEOUT);
        let copied = |offset| {
            let has_batch = move |node| driver.has_batch(node, &driver.partition, offset);
            until("the followers have the batch", move || followers.into_iter().all(has_batch))
        };
        // damage at the end of a log would count as a torn write
        let successor = async {
            copied(offset).await?;
            driver.write().await
        };
        let fault = async {
            copied(offset + 1).await?;
            for follower in followers {
                driver.fence(follower, Shutdown::Clean).await?;
            }
            driver.shut_down(leader, Shutdown::Kill).await;
            damage_batch(driver, leader, offset)?;
            driver.block(leader, &[CLIENTS], Duration::ZERO);
            driver.boot(&[leader]).await?;
            sleep(OUTAGE).await;
            require("the damaged replica leads", driver.leader(&driver.partition) == Some(leader))?;
            driver.boot(&followers).await
        };
        try_join3(driver.write(), successor, fault).await.map(drop)
    })
    .with_separate_quorum()
}
