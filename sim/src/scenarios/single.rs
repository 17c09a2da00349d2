//! The storage of a single broker.

use std::path::Path;
use std::time::Duration;

use futures_util::future::try_join;
use ottla_client::NewRecord;
use ottla_client::admin::{ConfigChange, NewTopic, ResourceKind};
use ottla_wire::base::{Offset, TopicPartition};
use tokio::time::{sleep, timeout};

use super::driver::{Driver, MOMENT, text, until};
use super::{Scenario, Step, Stop, require};
use crate::Fault;
use crate::check::losses::Loss;
use crate::clients::groups::GROUP;
use crate::disk::{ROOT, SegmentFile};
use crate::machine::Shutdown;
use crate::net::HostId;
use crate::topics::{TOPIC, partitions};

const BROKER: HostId = 1;

/// Writes until the segments of the log are `as_wanted`, and returns them.
async fn write_until(
    driver: &Driver<'_>,
    as_wanted: impl Fn(&[SegmentFile]) -> bool,
) -> Step<Vec<SegmentFile>> {
    for _ in 0..500 {
        driver.write().await?;
        let segments = driver.disk(BROKER).segment_files(&driver.partition);
        if as_wanted(&segments) {
            return Ok(segments);
        }
    }
    Err(Stop::Missed("the log gets the wanted segments"))
}

/// A consumer reads a closed segment while one of its bits is flipped.
pub(crate) fn read_of_corrupt_segment() -> Scenario {
    Scenario::new(1, async |driver| {
        write_until(driver, |segments| segments.len() > 1).await?;
        let reader = actix_rt::spawn(driver.cluster.clients.clone().read());
        driver.cluster.hold(BROKER).await.inject(Fault::Rot).await?;
        driver.cluster.clients.done.set(true);
        Ok(reader.await.map_err(text)??)
    })
    .configured_for(Fault::Rot)
}

/// A segment above the checkpointed recovery point is missing during one start after a crash.
pub(crate) fn recovery_with_missing_segment() -> Scenario {
    Scenario::new(1, async |driver| {
        let segments = write_until(driver, |segments| segments.len() > 2).await?;
        let missing = &segments[1];
        driver.shut_down(BROKER, Shutdown::Kill).await;
        driver.disk(BROKER).take(&missing.path).map_err(text)?;
        driver.boot(&[BROKER]).await?;
        sleep(MOMENT).await;
        driver.shut_down(BROKER, Shutdown::Clean).await;
        driver.disk(BROKER).restore(&missing.path, &missing.content).map_err(text)?;
        driver.boot(&[BROKER]).await
    })
    .with_settings(|config| config.retention.is_none() && config.checkpoint_ms > 10_000)
}

/// Retention finds a log that is over its limit, but by clearly less than its first segment.
pub(crate) fn log_slightly_over_retention() -> Scenario {
    /// More than the error with which the history estimates the size of a log.
    const MARGIN: u64 = 1_500;
    Scenario::new(1, async |driver| {
        let limit = driver.env.config.retention.expect("a limit");
        let size = |segment: &SegmentFile| segment.content.len() as u64;
        write_until(driver, |segments| {
            let [first, .., active] = segments else { return false };
            let total: u64 = segments.iter().map(size).sum();
            let shortfall = (limit + size(first)).saturating_sub(total);
            total >= limit && (MARGIN..size(active)).contains(&shortfall)
        })
        .await?;
        // two intervals of the retention check
        sleep(Duration::from_secs(2)).await;
        Ok(())
    })
    .with_settings(|config| config.retention.is_some())
}

/// The broker is killed when a deleted topic has been created again, but has no log yet.
pub(crate) fn kill_during_recreation() -> Scenario {
    const NAME: &str = "recreated";
    Scenario::new(1, async |driver| {
        let create = async || {
            let topics = [NewTopic::new(NAME, 1)];
            driver.cluster.admin()?.create_topics(&topics, false).await.map_err(text)
        };
        // only a broker with one usable directory assigns it to a partition that has no log yet
        driver.shut_down(BROKER, Shutdown::Clean).await;
        let disk = driver.disk(BROKER);
        let is_spare = |name: &&str| !disk.has_metadata(&Path::new(ROOT).join(name));
        disk.set_broken(["a", "b"].into_iter().find(is_spare));
        driver.boot(&[BROKER]).await?;
        create().await?;
        driver.produce(NewRecord::new(NAME, "old")).await?;
        // a clean shutdown checkpoints the recovery point
        driver.shut_down(BROKER, Shutdown::Clean).await;
        driver.boot(&[BROKER]).await?;
        driver.cluster.admin()?.delete_topics(&[NAME]).await.map_err(text)?;
        let has_log = || driver.disk(BROKER).log_dirs(&TopicPartition::new(NAME, 0)).count() > 0;
        until("the log is deleted", || !has_log()).await?;
        let clock = driver.cluster.hold(BROKER).await.clock.clone();
        driver.env.world.slow_work(&clock, 20);
        let exists = until("the topic exists", || driver.image().topic(NAME).is_some());
        tokio::select! {
            biased;
            result = exists => result?,
            _ = create() => return Err(Stop::Missed("the creation is still under way")),
        }
        driver.shut_down(BROKER, Shutdown::Kill).await;
        driver.env.world.slow_work(&clock, 1);
        driver.disk(BROKER).set_broken(None);
        require("the new topic has no log", !has_log())?;
        driver.boot(&[BROKER]).await
    })
    .configured_for(Fault::BrokenDisk)
    .with_settings(|config| config.retention.is_none() && config.checkpoint_ms > 10_000)
}

/// One request commits the offsets of several partitions.
pub(crate) fn commit_of_several_partitions() -> Scenario {
    Scenario::new(1, async |driver| {
        let offsets = partitions().into_iter().map(|partition| (partition, Offset(1))).collect();
        let results = driver.cluster.admin()?.alter_group_offsets(GROUP, &offsets).await;
        for (partition, result) in results.map_err(text)? {
            result.map_err(text)?;
            driver.env.history.borrow_mut().commit(partition.partition, 1);
        }
        Ok(())
    })
}

/// A broker that fsyncs every write rolls segments during slow fsyncs. It loses power as soon as an
/// acknowledged record is not durable, and otherwise at the end.
pub(crate) fn writes_during_fsync() -> Scenario {
    Scenario::new(1, async |driver| {
        let change = [ConfigChange::Set("segment.ms".to_owned(), "1".to_owned())];
        let result =
            driver.cluster.admin()?.alter_configs(ResourceKind::Topic, TOPIC, &change).await;
        result.map_err(text)?.map_err(text)?;
        driver.write().await?;
        let clock = driver.cluster.hold(BROKER).await.clock.clone();
        driver.env.world.slow_work(&clock, 20);
        for _ in 0..10 {
            let second = async {
                sleep(MOMENT / 5).await;
                driver.write().await
            };
            try_join(driver.write(), second).await?;
            if driver.synced(BROKER, &driver.partition)
                != driver.disk(BROKER).batches(&driver.partition)
            {
                break;
            }
        }
        driver.shut_down(BROKER, Shutdown::Kill).await;
        driver.env.world.slow_work(&clock, 1);
        driver.lose_unsynced(BROKER, Loss::Power, &driver.partition, ..).await?;
        driver.boot(&[BROKER]).await
    })
    .configured_for(Fault::Power)
    .with_settings(|config| config.syncs)
}

/// A power loss takes the last records of a log whose high watermark is checkpointed, and nothing
/// is written afterwards.
pub(crate) fn lost_tail() -> Scenario {
    Scenario::new(1, async |driver| lose_tail(driver).await).with_leader_fsync(false)
}

/// Like [`lost_tail`], and then the log moves to another directory.
pub(crate) fn move_of_log_with_lost_tail() -> Scenario {
    Scenario::new(1, async |driver| {
        lose_tail(driver).await?;
        let is_in = |dir: &str| {
            driver.disk(BROKER).log_dirs(&driver.partition).any(|log| log.starts_with(dir))
        };
        let dirs = ["a", "b"].map(|name| format!("{ROOT}/{name}"));
        let target = dirs.iter().find(|dir| !is_in(dir)).expect("another directory");
        let moves = [(driver.partition.clone(), target.clone())].into();
        driver
            .cluster
            .admin()?
            .alter_replica_log_dirs(BROKER.into(), &moves)
            .await
            .map_err(text)?;
        until("the log has moved", || is_in(target)).await
    })
    .with_leader_fsync(false)
}

async fn lose_tail(driver: &Driver<'_>) -> Step {
    driver.write_batches(5).await?;
    let is_stored = || driver.checkpoint(BROKER, "replication-offset-checkpoint") == Some(5);
    until("the high watermark is checkpointed", is_stored).await?;
    driver.shut_down(BROKER, Shutdown::Kill).await;
    let is_lost = driver.lose_unsynced(BROKER, Loss::Power, &driver.partition, 3..).await?;
    require("the tail is not fsynced", is_lost)?;
    driver.boot(&[BROKER]).await?;
    until("the offsets are skipped", || driver.disk(BROKER).log_end(&driver.partition) >= Some(5))
        .await
}

/// Records are trimmed while the disk takes no write at all, and the broker is then killed.
pub(crate) fn trim_on_full_disk() -> Scenario {
    Scenario::new(1, async |driver| {
        driver.write_batches(5).await?;
        let (admin, clients) = (driver.cluster.admin()?, &driver.cluster.clients);
        driver.disk(BROKER).set_full(true);
        let trim = clients.delete_records_before(&admin, &driver.partition, Offset(3));
        // the trim may be refused until the client gives up
        _ = timeout(Duration::from_secs(1), trim).await;
        driver.shut_down(BROKER, Shutdown::Kill).await;
        driver.disk(BROKER).set_full(false);
        driver.boot(&[BROKER]).await
    })
}
