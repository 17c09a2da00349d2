//! Tests of when a truncating follower saves the removed tail in a separate file, and that copying
//! the tail blocks no other log.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_log::follower::{FollowerAction, LogCommand};
use ottla_log::partition::Leadership;
use ottla_log::storage::{Checkpoint, Disk, DiskCall, DiskLayer, LogConfig, ScratchDisk};
use ottla_metadata::TieredRange;
use ottla_runtime::{ReplyFuture, ReplyPort, now, sleep};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use ottla_wire::record::{BatchBuilder, BatchIter, Compression, crc32c};
use parking_lot::Mutex;

use crate::partition::testing::{BROKER, Rig, batch, spec, until};
use crate::partition::{PartitionSpec, Replicate};
use crate::storage::replies::ReplicateReply;
use crate::storage::slow_disk::SlowDisk;

const EPOCH: LeaderEpoch = LeaderEpoch(3);
const END: i64 = 10;

/// A disk that has no space for the files whose path contains a given text.
#[derive(Clone, Debug, Default)]
struct FullDisk {
    text: Arc<Mutex<Option<&'static str>>>,
    rejections: Arc<Mutex<usize>>,
}

impl FullDisk {
    fn reject(&self, text: Option<&'static str>) {
        *self.text.lock() = text;
    }
}

impl DiskLayer for FullDisk {
    fn inner(&self) -> &dyn Disk {
        &ScratchDisk
    }

    fn before(&self, call: DiskCall<'_>) -> io::Result<()> {
        let rejected = *self.text.lock();
        match (call, rejected) {
            (DiskCall::Open(path, _), Some(text)) if path.to_string_lossy().contains(text) => {
                *self.rejections.lock() += 1;
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }
}

fn name() -> TopicPartition {
    TopicPartition::new("heavy", 0)
}

fn led_by(leader: BrokerId) -> PartitionSpec {
    let replicas = vec![BROKER, BrokerId(2)];
    let leadership = Leadership { leader, epoch: EPOCH, isr: replicas.clone(), replicas };
    PartitionSpec { leadership, ..spec("heavy", 0) }
}

fn command(action: FollowerAction, committed: i64) -> LogCommand {
    LogCommand {
        partition: name(),
        topic_id: spec("heavy", 0).topic_id,
        epoch: EPOCH,
        action,
        committed: Offset(committed),
        leader_start: Offset::NONE,
        expired: None,
        late_writes_start: None,
        dropped_end: Offset::ZERO,
    }
}

fn replicate(rig: &Rig, action: FollowerAction, committed: i64) -> ReplyFuture<ReplicateReply> {
    let (reply, response) = ReplyPort::oneshot();
    rig.partitions.send(&name(), Replicate { command: command(action, committed), reply });
    response
}

/// Opens a follower and gives it [`END`] batches of one record, `committed` of them committed.
async fn fill(rig: &Rig, committed: i64) {
    rig.open(led_by(BrokerId(2))).await;
    let appended = replicate(rig, append_of(0..END), committed).await;
    assert_eq!(appended.expect("appended").end, Offset(END));
}

fn append_of(offsets: std::ops::Range<i64>) -> FollowerAction {
    let batches = offsets.flat_map(|offset| {
        let mut batch = BatchBuilder::new();
        batch.push(now().wall_ms, None, Some(b"value"), &[]);
        batch.build(Offset(offset), EPOCH, Compression::None)
    });
    FollowerAction::Append(batches.collect())
}

/// Applies a truncation that ends the log at `end`, stops the broker and returns the offsets of the
/// removed batches that were saved in `.aside` files.
async fn kept_by(rig: Rig, path: &Path, action: FollowerAction, end: i64) -> Vec<i64> {
    assert_eq!(replicate(&rig, action, 0).await.expect("truncated").end, Offset(end));
    assert!(rig.close().await);
    kept(path)
}

fn kept(path: &Path) -> Vec<i64> {
    let files = std::fs::read_dir(path.join("heavy-0")).expect("listed");
    let files = files.map(|entry| entry.expect("an entry").path());
    let files = files.filter(|file| file.extension().is_some_and(|it| it == "aside"));
    let bytes: Vec<u8> = files.flat_map(|file| std::fs::read(file).expect("read")).collect();
    BatchIter::new(&bytes).map(|batch| batch.expect("whole").header.base_offset.0).collect()
}

fn diverge_at(offset: i64) -> FollowerAction {
    FollowerAction::Truncate(EPOCH, Offset(offset))
}

async fn restarted_as_follower(path: &Path) -> Rig {
    let rig = Rig::real(path);
    assert_eq!(rig.open(led_by(BrokerId(2))).await.log_end, Offset(END));
    rig
}

fn run(test: impl AsyncFnOnce(&Path)) {
    let dir = tempfile::tempdir().expect("a directory");
    actix_rt::System::new().block_on(test(dir.path()));
}

#[test]
fn a_log_start_offset_that_a_follower_reports_survives_a_crash() {
    run(async |path| {
        let rig = Rig::real(path);
        fill(&rig, END).await;
        let command = LogCommand { leader_start: Offset(4), ..command(append_of(END..END), END) };
        let (reply, position) = ReplyPort::oneshot();
        rig.partitions.send(&name(), Replicate { command, reply });
        assert_eq!(position.await.expect("applied").start, Offset(4));
        rig.crash().await;
        let rig = Rig::real(path);
        assert_eq!(rig.open(led_by(BrokerId(2))).await.log_start, Offset(4));
        assert!(rig.close().await);
    });
}

#[test]
fn a_running_follower_keeps_a_tail_that_reaches_below_its_high_watermark() {
    let restart_at = |offset| FollowerAction::TruncateFullyAndStartAt(Offset(offset));
    let cases = [
        (diverge_at(7), 7, vec![7, 8, 9]),
        (diverge_at(8), 8, vec![]),
        (restart_at(0), 0, (0..END).collect()),
        (restart_at(6), 6, vec![6, 7, 8, 9]),
        (restart_at(50), 50, vec![]),
        (FollowerAction::CopyAgainFrom(Offset::ZERO), 0, vec![]),
    ];
    for (action, end, expected) in cases {
        run(async |path| {
            let rig = Rig::real(path);
            fill(&rig, 8).await;
            assert_eq!(kept_by(rig, path, action, end).await, expected);
        });
    }
}

#[test]
fn a_follower_that_compacted_with_diverged_records_copies_its_log_again() {
    for (cleaned, end) in [(7, 7), (8, 0)] {
        run(async |path| {
            let rig = Rig::real(path);
            fill(&rig, END).await;
            let dir = rig.storage.dirs()[0].log_dir();
            dir.update_checkpoint(Checkpoint::Cleaner, &name(), Some(Offset(cleaned)));
            assert_eq!(kept_by(rig, path, diverge_at(7), end).await, [7, 8, 9]);
        });
    }
}

#[test]
fn a_follower_that_may_have_copied_compacted_segments_is_copied_again_if_it_loses_commits() {
    for (committed, end, expected) in [(7, 7, vec![]), (8, 0, vec![7, 8, 9])] {
        run(async |path| {
            let rig = Rig::real(path);
            let log = Arc::new(LogConfig { compact: true, ..LogConfig::default() });
            rig.open(PartitionSpec { log, ..led_by(BrokerId(2)) }).await;
            replicate(&rig, append_of(0..END), committed).await.expect("appended");
            assert_eq!(kept_by(rig, path, diverge_at(7), end).await, expected);
        });
    }
}

#[test]
fn a_compacted_log_is_also_copied_again_if_the_first_truncation_fails() {
    for file in [".log.aside", "cleaner-offset-checkpoint"] {
        run(async |path| {
            let disk = FullDisk::default();
            let rig = Rig::on(Arc::new(disk.clone()), path);
            fill(&rig, END).await;
            let dir = rig.storage.dirs()[0].log_dir();
            dir.update_checkpoint(Checkpoint::Cleaner, &name(), Some(Offset(8)));
            disk.reject(Some(file));
            assert!(replicate(&rig, diverge_at(7), 0).await.is_err());
            disk.reject(None);
            assert_eq!(kept_by(rig, path, diverge_at(7), 0).await, [7, 8, 9]);
        });
    }
}

#[test]
fn a_follower_that_was_killed_while_it_emptied_its_compacted_log_goes_on() {
    for (cleaned_end, end) in [(END, END), (END + 1, 0)] {
        run(async |path| {
            let rig = Rig::real(path);
            fill(&rig, END).await;
            assert!(rig.close().await);
            let fields = format!("1 0 0 {cleaned_end}");
            let line = format!("{fields} {}\n", crc32c(fields.as_bytes()));
            std::fs::write(path.join("heavy-0/ottla.expired"), line).expect("written");
            let rig = restarted_as_follower(path).await;
            kept_by(rig, path, FollowerAction::ReportPosition, end).await;
        });
    }
}

#[test]
fn a_failed_restart_after_the_tiered_records_is_retried_after_a_pause() {
    run(async |path| {
        let disk = FullDisk::default();
        disk.reject(Some("00000000000000000010.log"));
        let rig = Rig::on(Arc::new(disk.clone()), path);
        let tiered = Some(TieredRange { start: Offset::ZERO, end: Offset(END) });
        let log = Arc::new(LogConfig { tiered, ..LogConfig::default() });
        rig.open(PartitionSpec { log, ..spec("heavy", 0) }).await;
        until(async || *disk.rejections.lock() > 0).await;
        sleep(Duration::from_millis(500)).await;
        assert!(*disk.rejections.lock() < 50);
        disk.reject(None);
        until(async || rig.partitions.high_watermark(&name()) == Some(Offset(END))).await;
        assert!(rig.close().await);
    });
}

#[test]
fn a_high_watermark_that_arrives_without_records_protects_the_tail_too() {
    run(async |path| {
        let rig = Rig::real(path);
        fill(&rig, 0).await;
        let position = replicate(&rig, FollowerAction::Append(Default::default()), 8).await;
        assert_eq!(position.expect("applied").end, Offset(END));
        assert_eq!(rig.partitions.high_watermark(&name()), Some(Offset(8)));
        assert_eq!(kept_by(rig, path, diverge_at(7), 7).await, [7, 8, 9]);
    });
}

#[test]
fn the_bounds_follow_a_truncation_that_a_leader_change_has_overtaken() {
    assert_bounds_follow_truncation(BrokerId(2));
    assert_bounds_follow_truncation(BrokerId(-1));
}

fn assert_bounds_follow_truncation(next_leader: BrokerId) {
    run(async |path| {
        let rig = Rig::real(path);
        fill(&rig, END).await;
        let truncated = replicate(&rig, diverge_at(7), 0);
        let mut next = led_by(next_leader);
        next.leadership.epoch = LeaderEpoch(EPOCH.0 + 1);
        rig.partitions.update(next.clone());
        // The fetcher is told of the new epoch, unless the truncation was quicker.
        _ = truncated.await;
        let bounds = rig.open(next).await;
        assert_eq!((bounds.high_watermark, bounds.log_end), (Offset(7), Offset(7)));
        assert!(rig.close().await);
    });
}

#[test]
fn doubt_about_the_high_watermark_outlasts_a_crash_and_a_clean_restart() {
    for clean_restarts in 0..2 {
        run(async |path| {
            let rig = Rig::real(path);
            fill(&rig, END).await;
            rig.crash().await;
            for _ in 0..clean_restarts {
                assert!(restarted_as_follower(path).await.close().await);
            }
            let rig = restarted_as_follower(path).await;
            assert_eq!(kept_by(rig, path, diverge_at(8), 8).await, [8, 9]);
        });
    }
}

#[test]
fn a_follower_that_stopped_before_it_learned_of_a_commit_keeps_the_tail() {
    run(async |path| {
        let rig = Rig::real(path);
        fill(&rig, 8).await;
        assert!(rig.close().await);
        let rig = restarted_as_follower(path).await;
        assert_eq!(kept_by(rig, path, diverge_at(8), 8).await, [8, 9]);
    });
}

#[test]
fn a_leader_that_stopped_cleanly_drops_its_uncommitted_tail() {
    run(async |path| {
        let rig = Rig::real(path);
        rig.open(led_by(BROKER)).await;
        for _ in 0..END {
            rig.append(&name(), 1, batch(1)).await.expect("appended");
        }
        assert!(rig.close().await);
        let rig = restarted_as_follower(path).await;
        assert!(kept_by(rig, path, diverge_at(0), 0).await.is_empty());
    });
}

#[test]
fn a_slow_copy_delays_no_other_log() {
    run(async |path| {
        let disk = SlowDisk::default();
        let rig = Rig::on(Arc::new(disk.clone()), path);
        fill(&rig, END).await;
        disk.writes.set(true);
        let truncated = replicate(&rig, diverge_at(8), 0);
        until(async || *disk.writes.waiting.lock() > 0).await;
        // Some of these logs share the follower's core.
        for at in 0..8 {
            rig.open(spec("small", at)).await;
            rig.append(&TopicPartition::new("small", at), 1, batch(1)).await.expect("appended");
        }
        assert!(kept(path).is_empty(), "the copy is still blocked");
        disk.writes.set(false);
        assert_eq!(truncated.await.expect("truncated").end, Offset(8));
        assert_eq!(kept(path), [8, 9]);
        assert!(rig.close().await);
    });
}

#[test]
fn records_of_a_deleted_topic_do_not_reach_its_successor() {
    run(async |path| {
        let rig = Rig::real(path);
        rig.open(PartitionSpec { topic_id: ottla_runtime::new_id(), ..led_by(BrokerId(2)) }).await;
        assert!(replicate(&rig, FollowerAction::ReportPosition, 0).await.is_err());
        assert!(rig.close().await);
    });
}

#[test]
fn a_replica_that_is_being_added_is_fsynced_before_it_reports_that_it_has_caught_up() {
    run(async |path| {
        let disk = SlowDisk::default();
        let rig = Rig::on(Arc::new(disk.clone()), path);
        rig.open(PartitionSpec { is_adding: true, ..led_by(BrokerId(2)) }).await;
        disk.syncs.set(true);
        replicate(&rig, append_of(0..5), END).await.expect("appended");
        // The replies come during the fsync, so that the fetcher's other partitions go on.
        assert!(replicate(&rig, append_of(5..END), END).await.is_err());
        until(async || *disk.syncs.waiting.lock() > 0).await;
        let position = || replicate(&rig, FollowerAction::ReportPosition, -1);
        assert!(position().await.is_err());
        disk.syncs.set(false);
        until(async || position().await.is_ok_and(|it| it.end == Offset(END))).await;
        assert!(rig.close().await);
    });
}
