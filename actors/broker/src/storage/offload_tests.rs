//! Tests that a disk which blocks writes to one log does not delay the other logs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use ottla_log::partition::PartitionError;
use ottla_log::storage::LogConfig;
use ottla_runtime::{ReplyPort, tell};
use ottla_wire::base::{Offset, TopicPartition};

use crate::partition::testing::{Rig, batch, spec, until};
use crate::storage::disk_latency::SLOW_MS;
use crate::storage::messages::{ListLogs, PanicNow};
use crate::storage::slow_disk::SlowDisk;
use crate::storage::{RepairLog, RepairStep, StorageOptions};

const NEIGHBOURS: i32 = 4;

fn heavy() -> TopicPartition {
    TopicPartition::new("heavy", 0)
}

/// Opens the log `heavy` and a few small logs. One write to `heavy` blocks its core, so that the
/// disk counts as slow, and further writes to `heavy` block too. With `short`, `heavy` retains only
/// one segment of one record.
async fn stuck(path: &Path, short: bool) -> (Rig, SlowDisk) {
    let disk = SlowDisk::default();
    let options = StorageOptions { retention_check_ms: 1, ..StorageOptions::default() };
    let rig = Rig::with(Arc::new(disk.clone()), path, options);
    let mut spec_of_heavy = spec("heavy", 0);
    if short {
        let log = LogConfig { segment_bytes: 100, retention_bytes: 1, ..LogConfig::default() };
        spec_of_heavy.log = Arc::new(log);
    }
    rig.open(spec_of_heavy).await;
    for at in 0..NEIGHBOURS {
        rig.open(spec("small", at)).await;
    }
    disk.writes.set(true);
    let first = rig.append(&heavy(), 1, batch(1));
    until(async || *disk.writes.waiting.lock() > 0).await;
    tokio::time::sleep(Duration::from_millis(2 * SLOW_MS)).await;
    disk.writes.set(false);
    assert_eq!(first.await.expect("appended").first_offset, Offset(0));
    disk.writes.set(true);
    (rig, disk)
}

async fn neighbours_are_served(rig: &Rig, turn: i64) {
    for at in 0..NEIGHBOURS {
        let neighbour = TopicPartition::new("small", at);
        let appended = rig.append(&neighbour, 1, batch(1)).await.expect("appended");
        assert_eq!(appended.first_offset, Offset(turn));
        assert_eq!(rig.offsets(&neighbour).await.len() as i64, turn + 1);
    }
}

fn run(test: impl AsyncFnOnce(&Path)) {
    let dir = tempfile::tempdir().expect("a directory");
    actix_rt::System::new().block_on(test(dir.path()));
}

#[test]
fn a_slow_write_does_not_block_other_logs() {
    run(async |path| {
        let (rig, disk) = stuck(path, false).await;
        let mut appends: Vec<_> = (0..5).map(|_| rig.append(&heavy(), -1, batch(2))).collect();
        until(async || *disk.writes.waiting.lock() > 0).await;
        // While the write is blocked, further messages for the log are queued in order.
        appends.push(rig.append(&heavy(), 1, batch(2)));
        let name = heavy();
        let mut read = Box::pin(rig.read(&name, 0));
        assert!((&mut read).now_or_never().is_none());
        for turn in 0..3 {
            neighbours_are_served(&rig, turn).await;
        }
        assert!(appends.iter_mut().all(|append| append.now_or_never().is_none()));
        let mut sizes = Vec::new();
        for storage in rig.storage.dirs()[0].storages() {
            sizes.extend(storage.send(ListLogs).await.expect("listed"));
        }
        assert_eq!(sizes.len(), 1 + NEIGHBOURS as usize);
        assert!(sizes.iter().all(|size| size.bytes > 0), "{sizes:?}");

        disk.writes.set(false);
        for (turn, append) in appends.into_iter().enumerate() {
            let info = append.await.expect("appended");
            assert_eq!(info.first_offset, Offset(1 + 2 * turn as i64));
        }
        assert!(read.await.expect("readable").records.is_some());
        assert_eq!(rig.offsets(&heavy()).await, [0, 1, 3, 5, 7, 9, 11]);
        assert!(rig.close().await);
    });
}

#[test]
fn a_write_that_waits_for_the_scrubber_does_not_block_other_logs() {
    run(async |path| {
        let disk = SlowDisk::default();
        let rig = Rig::on(Arc::new(disk.clone()), path);
        rig.open(spec("heavy", 0)).await;
        for at in 0..NEIGHBOURS {
            rig.open(spec("small", at)).await;
        }
        rig.append(&heavy(), 1, batch(1)).await.expect("appended");
        let mut jobs = Vec::new();
        for storage in rig.storage.dirs()[0].storages() {
            let (reply, job) = ReplyPort::oneshot();
            let step = RepairStep::Scrub(Offset::ZERO, reply);
            tell(&storage, RepairLog { partition: heavy(), step });
            jobs.extend(job.await);
        }
        assert_eq!(jobs.len(), 1);

        disk.writes.set(true);
        let append = rig.append(&heavy(), 1, batch(1));
        until(async || *disk.writes.waiting.lock() > 0).await;
        neighbours_are_served(&rig, 0).await;
        disk.writes.set(false);
        assert_eq!(append.await.expect("appended").first_offset, Offset(1));
        assert!(rig.close().await);
    });
}

#[test]
fn an_orderly_stop_waits_for_logs_that_are_lent() {
    run(async |path| {
        let (rig, disk) = stuck(path, false).await;
        let append = rig.append(&heavy(), 1, batch(2));
        until(async || *disk.writes.waiting.lock() > 0).await;
        let open = async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            disk.writes.set(false);
        };
        let (closed, ()) = tokio::join!(rig.close(), open);
        assert!(closed);
        assert_eq!(append.await.expect("appended").first_offset, Offset(1));

        let rig = Rig::real(path);
        assert!(rig.storage.dirs()[0].log_dir().was_clean());
        assert_eq!(rig.open(spec("heavy", 0)).await.log_end, Offset(3));
        assert!(rig.close().await);
    });
}

#[test]
fn a_log_that_is_lent_can_be_deleted() {
    run(async |path| {
        let (rig, disk) = stuck(path, false).await;
        let append = rig.append(&heavy(), 1, batch(2));
        until(async || *disk.writes.waiting.lock() > 0).await;
        let stopped = rig.partitions.stop(&heavy(), true);
        neighbours_are_served(&rig, 0).await;
        disk.writes.set(false);
        stopped.await;
        drop(append.await);
        until(async || !path.join("heavy-0").exists()).await;
        neighbours_are_served(&rig, 1).await;
        assert!(rig.close().await);
    });
}

#[test]
fn a_log_is_not_opened_again_before_its_helper_is_done() {
    run(async |path| {
        let (rig, disk) = stuck(path, false).await;
        let append = rig.append(&heavy(), 1, batch(2));
        until(async || *disk.writes.waiting.lock() > 0).await;
        let before = rig.storage.dirs()[0].storages();
        for storage in &before {
            tell(storage, PanicNow);
        }
        until(async || {
            let now = rig.storage.dirs()[0].storages();
            now.iter().zip(&before).all(|(now, before)| **now != **before)
        })
        .await;
        until(async || rig.append(&TopicPartition::new("small", 0), 1, batch(1)).await.is_ok())
            .await;
        assert!(rig.append(&heavy(), 1, batch(1)).await.is_err(), "it is not open yet");
        disk.writes.set(false);
        assert_eq!(append.await.expect("appended").first_offset, Offset(1));
        until(async || rig.append(&heavy(), 1, batch(1)).await.is_ok()).await;
        assert_eq!(rig.offsets(&heavy()).await, [0, 1, 3]);
        assert!(rig.close().await);
    });
}

#[test]
fn slow_retention_does_not_block_other_logs() {
    run(async |path| {
        let (rig, disk) = stuck(path, true).await;
        disk.writes.set(false);
        for _ in 0..5 {
            rig.append(&heavy(), 1, batch(1)).await.expect("appended");
        }
        // The next retention check may come after the detector's cooldown.
        rig.storage.dirs()[0].slow_disk_detector().force_slow();
        disk.writes.set(true);
        // Wait until retention blocks on renaming a deleted segment.
        until(async || *disk.writes.waiting.lock() > 0).await;
        neighbours_are_served(&rig, 0).await;
        disk.writes.set(false);
        until(async || {
            matches!(rig.read(&heavy(), 0).await, Err(PartitionError::OffsetOutOfRange { .. }))
        })
        .await;
        assert_eq!(rig.offsets_from(&heavy(), 5).await, [5]);
        assert!(rig.close().await);
    });
}
