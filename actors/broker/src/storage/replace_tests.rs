//! Tests of what may and may not happen to a log while its segments are being replaced.

use std::path::Path;

use actix::Addr;
use futures_util::FutureExt;
use ottla_log::compaction::Candidate;
use ottla_log::storage::{BatchMeta, LogConfig, SegmentSnapshot, SegmentWriter};
use ottla_runtime::{ReplyFuture, ask, tell};
use ottla_wire::base::Offset;
use ottla_wire::record::BatchIter;

use super::*;
use crate::partition::PartitionSpec;
use crate::partition::testing::{Rig, batch, spec, until};
use crate::storage::disk_latency::SLOW_MS;
use crate::storage::messages::{Evict, PanicNow};
use crate::storage::slow_disk::SlowDisk;
use crate::storage::{AssessLogs, ListCompactedLogs, PlanCleaning};

/// Sent by a test to the storage actor: take a snapshot of a log that can be cleaned.
#[derive(Message)]
#[rtype(result = "Option<SegmentSnapshot>")]
struct TakeSnapshot;

impl Handler<TakeSnapshot> for StorageActor {
    type Result = Option<SegmentSnapshot>;

    fn handle(&mut self, _: TakeSnapshot, _: &mut Context<Self>) -> Self::Result {
        let id = *self.slots.ids().first()?;
        self.submit(id, LogOp::Assess(ReplyPort::new(drop)));
        self.slots.idle(id).map(|slot| slot.log.log().segment_snapshot())
    }
}

/// Sent by a test to the storage actor: return the recovery point of a log.
#[derive(Message)]
#[rtype(result = "Option<Offset>")]
struct GetRecoveryPoint(LogId);

impl Handler<GetRecoveryPoint> for StorageActor {
    type Result = Option<Offset>;

    fn handle(&mut self, msg: GetRecoveryPoint, _: &mut Context<Self>) -> Self::Result {
        self.slots.idle(msg.0).map(|slot| slot.log.log().recovery_point())
    }
}

/// Sent by a test to the storage actor: delete offset 0 and apply retention. Returns whether that
/// has had to wait.
#[derive(Message)]
#[rtype(result = "bool")]
struct TrimFirstSegment(LogId);

impl Handler<TrimFirstSegment> for StorageActor {
    type Result = bool;

    fn handle(&mut self, TrimFirstSegment(id): TrimFirstSegment, _: &mut Context<Self>) -> bool {
        if self.slots.idle(id).is_none() {
            return false;
        }
        let slot = self.slots.get_mut(id).expect("open");
        slot.log.advance_log_start(Offset(1)).expect("in range");
        let retained = slot.retain(now()).map(drop);
        let is_delayed = slot.log.log().is_retention_delayed();
        self.retained(id, retained);
        is_delayed
    }
}

fn heavy() -> TopicPartition {
    TopicPartition::new("heavy", 0)
}

/// A compacted log with the offsets 0 to 4, each in a segment of its own.
struct Fixture {
    rig: Rig,
    disk: SlowDisk,
    storage: Arc<Addr<StorageActor>>,
}

impl Fixture {
    async fn new(path: &Path, max_compaction_lag_ms: i64) -> Self {
        let disk = SlowDisk::default();
        let rig = Rig::on(Arc::new(disk.clone()), path);
        let compacted = LogConfig { compact: true, delete: false, ..LogConfig::default() };
        let log = Arc::new(LogConfig { segment_bytes: 100, max_compaction_lag_ms, ..compacted });
        rig.open(PartitionSpec { log, ..spec("heavy", 0) }).await;
        for _ in 0..5 {
            rig.append(&heavy(), 1, batch(1)).await.expect("appended");
        }
        let core = rig.supervisor.cores().core_of(&heavy());
        let storage = rig.storage.dirs()[0].storage(core).expect("running");
        Self { rig, disk, storage }
    }

    async fn snapshot(&self, segments: usize) -> SegmentSnapshot {
        let mut snapshot = None;
        until(async || {
            snapshot = ask(&self.storage, TakeSnapshot).await.expect("running");
            snapshot.as_ref().is_some_and(|it| it.segments().len() == segments)
        })
        .await;
        snapshot.expect("taken")
    }

    async fn listed(&self) -> LogId {
        ask(&self.storage, ListCompactedLogs).await.expect("running")[0]
    }

    fn assess(&self, log: LogId) -> ReplyFuture<Option<Candidate<LogId>>> {
        let (reply, backlog) = ReplyPort::oneshot();
        tell(&*self.storage, AssessLogs(vec![(log, reply)]));
        backlog
    }

    /// Starts to replace the offsets 0 to 2 with offset 2 alone.
    fn replace(&self, snapshot: &SegmentSnapshot) -> ReplyFuture<Result<(), ReplaceError>> {
        let old = &snapshot.segments()[..3];
        let bytes = std::fs::read(snapshot.path(&old[2])).expect("read");
        let header = BatchIter::new(&bytes).next().expect("a batch").expect("whole").header;
        let mut writer = SegmentWriter::create(snapshot, Offset::ZERO).expect("created");
        writer.append(&bytes, &[BatchMeta::from(&header)]).expect("written");
        let new = vec![writer.finish().expect("synced")];
        let replacement = snapshot.replacement(old, new).expect("prepared");
        let (reply, replaced) = ReplyPort::oneshot();
        tell(&*self.storage, ReplaceSegments { replacement, reply });
        replaced
    }

    /// Like [`Self::replace`], and holds the worker thread when the old files are gone.
    async fn replace_slowly(&self) -> ReplyFuture<Result<(), ReplaceError>> {
        let snapshot = self.snapshot(4).await;
        self.disk.swaps.set(true);
        let replaced = self.replace(&snapshot);
        until(async || *self.disk.swaps.waiting.lock() > 0).await;
        replaced
    }
}

fn run(test: impl AsyncFnOnce(&Path)) {
    let dir = tempfile::tempdir().expect("a directory");
    actix_rt::System::new().block_on(test(dir.path()));
}

#[test]
fn a_replacement_holds_up_only_the_reads_of_its_own_offsets() {
    run(async |path| {
        let (fixture, name) = (Fixture::new(path, i64::MAX).await, heavy());
        let replaced = fixture.replace_slowly().await;
        let mut inside = Box::pin(fixture.rig.offsets(&name));
        assert!((&mut inside).now_or_never().is_none());
        fixture.rig.append(&name, -1, batch(1)).await.expect("appended");
        assert_eq!(fixture.rig.offsets_from(&name, 3).await, [3, 4, 5]);
        assert!((&mut inside).now_or_never().is_none());
        fixture.disk.swaps.set(false);
        replaced.await.expect("replaced");
        assert_eq!(inside.await, [2, 3, 4, 5]);
        assert!(fixture.rig.close().await);
    });
}

#[test]
fn a_pass_starts_only_when_the_active_segment_is_synced() {
    run(async |path| {
        let fixture = Fixture::new(path, i64::MAX).await;
        let storage = &fixture.storage;
        fixture.snapshot(4).await;
        let log = ask(storage, ListCompactedLogs).await.expect("running")[0];
        until(async || {
            let (synced, is_synced) = ReplyPort::oneshot();
            let (reply, plan) = ReplyPort::oneshot();
            tell(&**storage, PlanCleaning { log, reply, synced });
            plan.await.transpose().expect("planned").is_some() && is_synced.await.is_some()
        })
        .await;
        assert_eq!(ask(storage, GetRecoveryPoint(log)).await.expect("running"), Some(Offset(5)));
        assert!(fixture.rig.close().await);
    });
}

#[test]
fn a_deletion_waits_for_a_replacement() {
    run(async |path| {
        let fixture = Fixture::new(path, i64::MAX).await;
        let replaced = fixture.replace_slowly().await;
        let (reply, mut evicted) = ReplyPort::oneshot();
        tell(&*fixture.storage, Evict { partition: heavy(), delete: Some(0), reply });
        assert!(ask(&fixture.storage, TakeSnapshot).await.expect("running").is_none());
        assert!((&mut evicted).now_or_never().is_none());
        fixture.disk.swaps.set(false);
        replaced.await.expect("replaced");
        assert_eq!(evicted.await, Some(()));
        assert!(!path.join("heavy-0").exists());
        assert!(fixture.rig.close().await, "the directory is still online");
    });
}

#[test]
fn a_log_is_not_reopened_while_its_segments_are_being_replaced() {
    run(async |path| {
        let (fixture, name) = (Fixture::new(path, i64::MAX).await, heavy());
        let replaced = fixture.replace_slowly().await;
        tell(&*fixture.storage, PanicNow);
        until(async || !fixture.storage.connected()).await;
        fixture.disk.swaps.set(false);
        assert!(matches!(replaced.await, Err(ReplaceError::Stale)));
        until(async || fixture.rig.read(&name, 0).await.is_ok_and(|it| it.records.is_some())).await;
        assert_eq!(fixture.rig.offsets(&name).await, [2, 3, 4]);
        assert!(fixture.rig.close().await);
    });
}

#[test]
fn a_log_that_is_being_copied_is_not_compacted() {
    run(async |path| {
        let fixture = Fixture::new(path, i64::MAX).await;
        let snapshot = fixture.snapshot(4).await;
        let pause = CleaningPause::new(&fixture.rig.storage, &heavy());
        assert!(matches!(fixture.replace(&snapshot).await, Err(ReplaceError::Stale)));
        assert!(!path.join("heavy-0/00000000000000000000.log.cleaned").exists());
        assert!(fixture.assess(fixture.listed().await).await.is_none());
        drop(pause);
        fixture.replace(&snapshot).await.expect("replaced");
        assert!(fixture.rig.close().await);
    });
}

#[test]
fn an_idle_log_is_rolled_after_the_maximum_compaction_lag() {
    run(async |path| {
        let fixture = Fixture::new(path, 20).await;
        let snapshot = fixture.snapshot(5).await;
        assert_eq!(snapshot.segments()[4].end_offset, Offset(5));
        assert!(fixture.rig.close().await);
    });
}

#[test]
fn a_log_that_a_worker_holds_is_assessed_and_planned_when_it_returns() {
    run(async |path| {
        let fixture = Fixture::new(path, i64::MAX).await;
        fixture.snapshot(4).await;
        let writes = &fixture.disk.writes;
        // The first blocked write marks the disk as slow, so the second runs on a worker.
        writes.set(true);
        let first = fixture.rig.append(&heavy(), 1, batch(1));
        until(async || *writes.waiting.lock() > 0).await;
        tokio::time::sleep(std::time::Duration::from_millis(2 * SLOW_MS)).await;
        writes.set(false);
        first.await.expect("appended");
        writes.set(true);
        let second = fixture.rig.append(&heavy(), 1, batch(1));
        until(async || *writes.waiting.lock() > 0).await;

        let log = fixture.listed().await;
        let (backlog, (reply, plan)) = (fixture.assess(log), ReplyPort::oneshot());
        tell(&*fixture.storage, PlanCleaning { log, reply, synced: ReplyPort::new(drop) });
        let again = ask(&fixture.storage, ListCompactedLogs).await.expect("running");
        writes.set(false);
        assert!(again.is_empty(), "one assessment waits at a time");
        second.await.expect("appended");
        assert!(backlog.await.is_some_and(|it| it.backlog.due.is_some()));
        assert!(matches!(plan.await, Some(Ok(_))));
        assert!(fixture.rig.close().await);
    });
}

#[test]
fn delayed_retention_runs_before_the_next_pass_is_planned() {
    run(async |path| {
        let fixture = Fixture::new(path, i64::MAX).await;
        fixture.snapshot(4).await;
        let log = fixture.listed().await;
        let plan = async || {
            let (reply, plan) = ReplyPort::oneshot();
            tell(&*fixture.storage, PlanCleaning { log, reply, synced: ReplyPort::new(drop) });
            plan.await.transpose().expect("planned")
        };
        let mut first = None;
        until(async || {
            first = plan().await;
            first.is_some()
        })
        .await;
        until(async || ask(&fixture.storage, TrimFirstSegment(log)).await.expect("running")).await;
        assert_eq!(fixture.snapshot(4).await.segments()[0].base_offset, Offset::ZERO);
        drop(first);
        let second = plan().await.expect("a pass is still due");
        assert_eq!(second.snapshot().segments()[0].base_offset, Offset(1));
        assert!(fixture.rig.close().await);
    });
}

#[test]
fn a_replacement_can_wait_out_the_fetch_of_a_repair() {
    run(async |path| {
        let fixture = Fixture::new(path, i64::MAX).await;
        let snapshot = fixture.snapshot(4).await;
        let damaged = fixture.rig.storage.damaged();
        damaged.note_source(heavy());
        damaged.wait_out_source_pause(&heavy()).await;
        fixture.replace(&snapshot).await.expect("replaced");
        assert!(fixture.rig.close().await);
    });
}
