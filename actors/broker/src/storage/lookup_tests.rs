//! Tests that lookups by time and retention work through many segments on worker threads.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use actix::{Context, Handler, Message};
use futures_util::future::join_all;
use ottla_log::partition::Isolation;
use ottla_log::storage::{Disk, DiskCall, DiskLayer, LogConfig, ScratchDisk};
use ottla_runtime::{ReplyPort, now, tell};
use ottla_wire::base::{LeaderEpoch, Offset, TopicPartition};
use ottla_wire::record::{BatchBuilder, Compression};

use super::MAX_STEPS;
use crate::partition::PartitionSpec;
use crate::partition::messages::ListOffset;
use crate::partition::testing::{Rig, spec, until};
use crate::storage::StorageActor;

/// More than a step of a lookup or of retention covers.
const SEGMENTS: i64 = 70;

/// Counts how often the time index of a closed segment is opened or renamed.
#[derive(Clone, Debug, Default)]
struct CountingDisk {
    on_cores: Arc<AtomicUsize>,
    on_workers: Arc<AtomicUsize>,
}

impl DiskLayer for CountingDisk {
    fn inner(&self) -> &dyn Disk {
        &ScratchDisk
    }

    fn before(&self, call: DiskCall<'_>) -> io::Result<()> {
        let name = call.path().file_name().and_then(|it| it.to_str()).unwrap_or_default();
        let base = name.strip_suffix(".timeindex").and_then(|it| it.parse::<i64>().ok());
        if base.is_some_and(|base| base < SEGMENTS - 1) {
            let is_worker = std::thread::current().name() == Some("ottla-helper");
            let count = if is_worker { &self.on_workers } else { &self.on_cores };
            count.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Sent by a test to the storage actor: make the retention check due.
#[derive(Message)]
#[rtype(result = "()")]
struct CheckRetention;

impl Handler<CheckRetention> for StorageActor {
    type Result = ();

    fn handle(&mut self, _: CheckRetention, _: &mut Context<Self>) {
        self.sweep.begin(now(), 0);
    }
}

fn spec_of(index: i32, retention_ms: i64) -> PartitionSpec {
    let log = LogConfig { segment_bytes: 100, retention_ms, ..LogConfig::default() };
    PartitionSpec { log: Arc::new(log), ..spec("t", index) }
}

/// Writes logs of one record per segment, a millisecond apart, and returns the first timestamp.
async fn write_logs(path: &Path, logs: i32) -> i64 {
    let (rig, first_ms) = (Rig::on(Arc::new(ScratchDisk), path), now().wall_ms - 60_000);
    for spec in (0..logs).map(|index| spec_of(index, -1)) {
        rig.open(spec.clone()).await;
        for offset in 0..SEGMENTS {
            let mut builder = BatchBuilder::new();
            builder.push(first_ms + offset, None, Some(b"value"), &[]);
            let batch = builder.build(Offset::ZERO, LeaderEpoch::NONE, Compression::None);
            rig.append(&spec.partition, 1, batch).await.expect("appended");
        }
    }
    assert!(rig.close().await);
    first_ms
}

async fn offset_at(rig: &Rig, index: i32, timestamp: i64) -> Option<i64> {
    let (reply, response) = ReplyPort::oneshot();
    let message = ListOffset {
        timestamp,
        isolation: Isolation::ReadUncommitted,
        current_leader_epoch: LeaderEpoch::NONE,
        inspects: false,
        reply,
    };
    rig.partitions.send(&TopicPartition::new("t", index), message);
    response.await.expect("looked up").map(|found| found.offset.0)
}

#[actix::test]
async fn lookups_read_time_indexes_only_on_workers() {
    let dir = tempfile::tempdir().expect("a directory");
    // On at least one of the two cores, a log has to wait for its turn.
    let logs = 2 * MAX_STEPS as i32 + 1;
    let first_ms = write_logs(dir.path(), logs).await;
    let disk = Arc::new(CountingDisk::default());
    let rig = Rig::on(disk.clone(), dir.path());
    for index in 0..logs {
        rig.open(spec_of(index, -1)).await;
    }
    let newest = join_all((0..logs).map(|index| offset_at(&rig, index, -3)));
    let by_time = join_all((0..logs).map(|index| offset_at(&rig, index, first_ms + 67)));
    let (newest, by_time) = tokio::join!(newest, by_time);
    assert_eq!(newest, vec![Some(SEGMENTS - 1); logs as usize]);
    assert_eq!(by_time, vec![Some(67); logs as usize]);
    assert_eq!(offset_at(&rig, 0, first_ms + SEGMENTS).await, None);
    assert_eq!(disk.on_cores.load(Ordering::Relaxed), 0);
    assert!(disk.on_workers.load(Ordering::Relaxed) >= logs as usize * (SEGMENTS as usize - 1));
    assert!(rig.close().await);
}

#[actix::test]
async fn one_retention_check_deletes_all_expired_segments_on_workers() {
    let dir = tempfile::tempdir().expect("a directory");
    write_logs(dir.path(), 1).await;
    let disk = Arc::new(CountingDisk::default());
    let rig = Rig::on(disk.clone(), dir.path());
    rig.open(spec_of(0, 1_000)).await;
    let core = rig.supervisor.cores().core_of(&TopicPartition::new("t", 0));
    tell(&*rig.storage.dirs()[0].storage(core).expect("running"), CheckRetention);
    until(async || offset_at(&rig, 0, -2).await == Some(SEGMENTS)).await;
    assert_eq!(disk.on_cores.load(Ordering::Relaxed), 0);
    assert!(rig.close().await);
}
