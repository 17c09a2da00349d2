//! Tests that the high watermark waits for the leader's flush, through the journal and without it.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures_util::FutureExt;
use kafka_protocol::error::ResponseError;
use ottla_log::partition::PartitionRules;
use ottla_log::storage::crash::{CrashDisk, Survival};
use ottla_log::storage::{Disk, DiskFile, DiskLayer, DiskSpace, FileCall, LogConfig, names};
use ottla_runtime::ReplyPort;
use ottla_wire::base::{Offset, TopicPartition};

use crate::partition::PartitionSpec;
use crate::partition::messages::{DeleteRecords, SyncReplica};
use crate::partition::testing::{Rig, batch, parked, spec, until};
use crate::storage::slow_disk::{Gate, SlowDisk};

const DIR: &str = "/logs";

/// A small disk whose fsyncs are counted, and can be held or made to fail.
#[derive(Clone, Debug, Default)]
struct WatchedDisk {
    disk: CrashDisk,
    syncs: Arc<Gate>,
    is_failing: Arc<AtomicBool>,
    journal_syncs: Arc<AtomicUsize>,
    segment_syncs: Arc<AtomicUsize>,
}

impl DiskLayer for WatchedDisk {
    fn inner(&self) -> &dyn Disk {
        &self.disk
    }

    fn before_file(&self, path: &Path, _: &dyn DiskFile, call: FileCall<'_>) -> io::Result<()> {
        let count = match call {
            FileCall::Sync if path.extension().is_some_and(|it| it == "log") => &self.segment_syncs,
            FileCall::Sync if path.to_string_lossy().contains(names::JOURNAL) => {
                &self.journal_syncs
            }
            _ => return Ok(()),
        };
        self.syncs.pass();
        count.fetch_add(1, Ordering::Relaxed);
        match self.is_failing.load(Ordering::Relaxed) {
            true => Err(io::Error::from_raw_os_error(5)),
            false => Ok(()),
        }
    }

    fn space(&self, _: &Path) -> Option<DiskSpace> {
        Some(DiskSpace { free: 64 << 20, total: 64 << 20 })
    }
}

impl WatchedDisk {
    fn rig(&self) -> Rig {
        Rig::on(Arc::new(self.clone()), Path::new(DIR))
    }

    /// Returns the fsyncs of the journal and of segments since the last call.
    fn take_syncs(&self) -> (usize, usize) {
        let take = |count: &AtomicUsize| count.swap(0, Ordering::Relaxed);
        (take(&self.journal_syncs), take(&self.segment_syncs))
    }
}

fn durable(index: i32) -> PartitionSpec {
    PartitionSpec {
        rules: PartitionRules { fsync: true, ..PartitionRules::default() },
        log: Arc::new(LogConfig { fsync: true, ..LogConfig::default() }),
        ..spec("orders", index)
    }
}

/// Opens `count` partitions with one record each, and writes to a further one until the directory
/// has a journal.
async fn open_with_journal(rig: &Rig, count: i32) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for spec in (0..=count).map(durable) {
        partitions.push(spec.partition.clone());
        rig.open(spec.clone()).await;
        rig.append(&spec.partition, -1, batch(1)).await.unwrap();
    }
    let further = partitions.pop().unwrap();
    until(async || {
        rig.append(&further, -1, batch(1)).await.unwrap();
        rig.storage.dirs()[0].log_dir().has_journal_room()
    })
    .await;
    partitions
}

#[test]
fn only_acks_1_is_answered_before_the_fsync() {
    actix_rt::System::new().block_on(async {
        let (disk, spec) = (WatchedDisk::default(), durable(0));
        let (rig, partition) = (disk.rig(), spec.partition.clone());
        rig.open(spec).await;
        disk.syncs.set(true);
        rig.append(&partition, 1, batch(1)).await.unwrap();
        let acknowledged = rig.append(&partition, -1, batch(1));
        until(async || parked(&rig.partitions, &partition).await.0 == 1).await;
        assert_eq!(rig.offsets(&partition).await, [0; 0]);
        disk.syncs.set(false);
        acknowledged.await.unwrap();
        assert_eq!(rig.offsets(&partition).await, [0, 1]);
        assert!(rig.close().await);
    });
}

#[test]
fn a_deletion_covers_what_was_acknowledged_before_its_fsync() {
    actix_rt::System::new().block_on(async {
        let (disk, spec) = (WatchedDisk::default(), durable(0));
        let (rig, partition) = (disk.rig(), spec.partition.clone());
        rig.open(spec).await;
        disk.syncs.set(true);
        rig.append(&partition, 1, batch(3)).await.unwrap();
        let (reply, deleted) = ReplyPort::oneshot();
        let request = DeleteRecords { before: Offset::NONE, timeout_ms: 10_000, reply };
        rig.partitions.send(&partition, request);
        // The partition has the request by the time that it answers this one.
        parked(&rig.partitions, &partition).await;
        disk.syncs.set(false);
        assert_eq!(deleted.await, Ok(Offset(3)));
        assert!(rig.close().await);
    });
}

#[test]
fn writes_to_many_logs_share_an_fsync_and_survive_a_power_loss() {
    actix_rt::System::new().block_on(async {
        let disk = WatchedDisk::default();
        let rig = disk.rig();
        let partitions = open_with_journal(&rig, 20).await;
        disk.take_syncs();
        disk.syncs.set(true);
        let replies: Vec<_> = partitions.iter().map(|it| rig.append(it, -1, batch(1))).collect();
        for partition in &partitions {
            until(async || parked(&rig.partitions, partition).await.0 == 1).await;
        }
        disk.syncs.set(false);
        for reply in replies {
            reply.await.unwrap();
        }
        // The last job may still be on its way when the second group is formed.
        assert!(matches!(disk.take_syncs(), (1..=3, 0)));

        let restarted = WatchedDisk { disk: disk.disk.restart(Survival::Synced), ..disk };
        rig.crash().await;
        let rig = restarted.rig();
        for (partition, index) in partitions.iter().zip(0..) {
            rig.open(durable(index)).await;
            until(async || rig.offsets(partition).await == [0, 1]).await;
        }
        assert!(rig.close().await);
    });
}

#[test]
fn a_large_write_is_synced_in_its_segment() {
    actix_rt::System::new().block_on(async {
        let disk = WatchedDisk::default();
        let rig = disk.rig();
        let partitions = open_with_journal(&rig, 1).await;
        disk.take_syncs();
        rig.append(&partitions[0], -1, batch(20_000)).await.unwrap();
        assert_eq!(disk.take_syncs(), (0, 1));
        rig.append(&partitions[0], -1, batch(1)).await.unwrap();
        assert_eq!(disk.take_syncs(), (1, 0));
        assert!(rig.close().await);
    });
}

#[test]
fn a_failed_fsync_acknowledges_nothing() {
    for records in [1, 20_000] {
        actix_rt::System::new().block_on(async {
            let disk = WatchedDisk::default();
            let rig = disk.rig();
            let partitions = open_with_journal(&rig, 1).await;
            disk.is_failing.store(true, Ordering::Relaxed);
            let error = rig.append(&partitions[0], -1, batch(records)).await.unwrap_err();
            assert_eq!(error.code, ResponseError::KafkaStorageError);
            rig.crash().await;
        });
    }
}

#[test]
fn the_journal_is_used_again_after_its_actor_has_panicked() {
    actix_rt::System::new().block_on(async {
        let disk = WatchedDisk::default();
        let rig = Rig::on(Arc::new(disk.clone()), Path::new("/restarted"));
        let partitions = open_with_journal(&rig, 1).await;
        rig.restart("journal /restarted").await;
        until(async || {
            disk.take_syncs();
            rig.append(&partitions[0], -1, batch(1)).await.unwrap();
            disk.take_syncs() == (1, 0)
        })
        .await;
        assert!(rig.close().await);
    });
}

#[test]
fn a_requested_fsync_delays_no_append() {
    let dir = tempfile::tempdir().unwrap();
    actix_rt::System::new().block_on(async {
        let (disk, spec) = (SlowDisk::default(), spec("heavy", 0));
        let rig = Rig::on(Arc::new(disk.clone()), dir.path());
        rig.open(spec.clone()).await;
        rig.append(&spec.partition, -1, batch(1)).await.unwrap();
        disk.syncs.set(true);
        let (reply, mut synced) = ReplyPort::oneshot();
        rig.partitions.send(&spec.partition, SyncReplica(reply));
        until(async || *disk.syncs.waiting.lock() > 0).await;
        rig.append(&spec.partition, -1, batch(1)).await.unwrap();
        assert!((&mut synced).now_or_never().is_none());
        disk.syncs.set(false);
        assert_eq!(synced.await, Some(()));
        assert!(rig.close().await);
    });
}
