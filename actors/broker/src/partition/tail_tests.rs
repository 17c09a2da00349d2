//! Tests of reads and waits that bypass the partition's actor.

use std::sync::Arc;

use ottla_log::partition::Isolation;
use ottla_log::storage::LogConfig;
use ottla_runtime::{ReplyPort, monotonic_ms, tell};
use ottla_wire::base::{BrokerId, TopicPartition};
use tokio::sync::oneshot;

use super::*;
use crate::partition::messages::DeleteRecords;
use crate::partition::testing::{PanicNow, Rig, batch, spec, until};
use crate::partition::{FetchWait, FollowerWatch, PartitionSpec, ReadyPartitions};

fn a0() -> TopicPartition {
    TopicPartition::new("a", 0)
}

fn run(test: impl AsyncFnOnce(&Rig)) {
    let dir = tempfile::tempdir().expect("a directory");
    actix_rt::System::new().block_on(async {
        let rig = Rig::real(dir.path());
        test(&rig).await;
        rig.crash().await;
    });
}

/// A read at a time when no batch has aged.
fn at(offset: i64) -> TailRead {
    let request = ReadRequest::at(Offset(offset), Isolation::ReadUncommitted);
    TailRead { request, max_bytes: 1 << 20, allows_follower: false, now_ms: 0 }
}

fn read(rig: &Rig, read: TailRead) -> Option<ReadOutcome> {
    rig.partitions.with_tail(spec("a", 0).topic_id, &a0(), |tail| tail.read(&read)).expect("hosted")
}

/// Opens the partition, and waits for its tail, which is published just after the reply.
async fn open(rig: &Rig, spec: PartitionSpec) {
    rig.open(spec).await;
    until(async || read(rig, at(0)).is_some()).await;
}

fn drained(ready: &ReadyPartitions) -> Vec<(u32, u32)> {
    let mut entries = Vec::new();
    ready.drain(|number, serial| entries.push((number, serial)));
    entries
}

fn watch(rig: &Rig, seen: i64) -> (Arc<FetchWait>, oneshot::Receiver<()>) {
    let (wait, woken) = FetchWait::new(1);
    let isolation = Isolation::ReadUncommitted;
    let watcher = FetchWatcher { wait: Arc::clone(&wait), index: 0, deadline_ms: 0, isolation };
    assert!(
        rig.partitions
            .with_tail(spec("a", 0).topic_id, &a0(), |tail| tail.watch(Offset(seen), watcher))
            .unwrap()
    );
    (wait, woken)
}

#[test]
fn every_read_that_the_tail_serves_equals_that_of_the_log() {
    run(async |rig| {
        let mut small_segments = spec("a", 0);
        small_segments.log = Arc::new(LogConfig { segment_bytes: 2_000, ..LogConfig::default() });
        open(rig, small_segments).await;
        let bytes = |it: &ReadOutcome| it.records.as_ref().map(|it| it.read_to_vec().unwrap());
        for turn in 0..30 {
            // The later appends of a turn are written together.
            let appends: Vec<_> = (0..=turn % 3).map(|_| rig.append(&a0(), 1, batch(2))).collect();
            let mut end = 0;
            for append in appends {
                end = append.await.expect("appended").log_end.0;
            }
            assert!(read(rig, at(end - 1)).is_some(), "an acknowledged record is in the tail");
            for offset in 0..=end {
                let Some(direct) = read(rig, at(offset)) else { continue };
                let by_actor = rig.read(&a0(), offset).await.expect("readable");
                assert_eq!((bytes(&direct), direct.limit), (bytes(&by_actor), by_actor.limit));
            }
            assert!(read(rig, at(end + 1)).is_none());
        }
    });
}

#[test]
fn a_read_takes_whole_batches_and_only_recent_ones() {
    run(async |rig| {
        open(rig, spec("a", 0)).await;
        for _ in 0..3 {
            rig.append(&a0(), 1, batch(1)).await.expect("appended");
        }
        let size = batch(1).len() as u32;
        for (max_bytes, batches) in [(0, 1), (2 * size - 1, 1), (2 * size, 2), (u32::MAX, 3)] {
            let records = read(rig, TailRead { max_bytes, ..at(0) }).unwrap().records.unwrap();
            assert_eq!(records.length, batches * size);
        }
        assert!(read(rig, TailRead { now_ms: monotonic_ms() + 5_000, ..at(0) }).is_none());
    });
}

#[test]
fn only_a_log_that_ends_in_the_current_epoch_skips_the_divergence_check() {
    run(async |rig| {
        let mut later = spec("a", 0);
        later.leadership.epoch = LeaderEpoch(3);
        open(rig, later).await;
        let after = |epoch| {
            let request = ReadRequest { last_fetched_epoch: LeaderEpoch(epoch), ..at(0).request };
            read(rig, TailRead { request, ..at(0) }).is_some()
        };
        assert_eq!([2, 3, 4].map(after), [false; 3]);
        rig.append(&a0(), 1, batch(1)).await.expect("appended");
        assert_eq!([2, 3, 4].map(after), [false, true, false]);
    });
}

#[test]
fn a_watcher_is_woken_by_records_a_new_leader_and_the_death_of_the_actor() {
    run(async |rig| {
        open(rig, spec("a", 0)).await;
        let (_, mut woken) = watch(rig, 0);
        assert!(woken.try_recv().is_err());
        rig.append(&a0(), 1, batch(1)).await.expect("appended");
        woken.await.expect("woken by records");
        watch(rig, 0).1.try_recv().expect("woken by records that it has missed");

        let (_, woken) = watch(rig, 1);
        let mut following = spec("a", 0);
        following.leadership.replicas.push(BrokerId(2));
        following.leadership.isr.push(BrokerId(2));
        (following.leadership.leader, following.leadership.epoch) = (BrokerId(2), LeaderEpoch(1));
        rig.partitions.update(following);
        woken.await.expect("woken by the new leader");
        assert!(read(rig, TailRead { allows_follower: true, ..at(0) }).is_none());

        let (_, woken) = watch(rig, 1);
        tell(&rig.partitions.route(&a0()).unwrap().addr, PanicNow);
        woken.await.expect("woken by the panic");
    });
}

#[test]
fn finished_fetches_do_not_accumulate_in_an_idle_partition() {
    run(async |rig| {
        open(rig, spec("a", 0)).await;
        let (_, woken) = watch(rig, 0);
        for _ in 0..1_000 {
            drop(watch(rig, 0).0.close());
            // A fetch that is cancelled never closes its wait.
            drop(watch(rig, 0));
        }
        let held = rig
            .partitions
            .with_tail(spec("a", 0).topic_id, &a0(), |tail| tail.state.lock().consumers.len());
        assert!(held.unwrap() <= 8, "{held:?} watchers");
        rig.append(&a0(), 1, batch(1)).await.expect("appended");
        woken.await.expect("the open fetch is kept");
    });
}

#[test]
fn a_follower_cannot_wait_with_an_outdated_log_start_offset() {
    run(async |rig| {
        open(rig, spec("a", 0)).await;
        rig.append(&a0(), 1, batch(2)).await.expect("appended");
        let ready = Arc::<ReadyPartitions>::default();
        let watcher = |serial| FollowerWatcher { ready: Arc::clone(&ready), number: 0, serial };
        let seen = Offset(0)..Offset(2);
        let park = |serial| {
            rig.partitions
                .with_tail(spec("a", 0).topic_id, &a0(), |it| it.watch_end(&seen, watcher(serial)))
        };
        park(1).unwrap().expect("caught up");
        let (reply, deleted) = ReplyPort::oneshot();
        rig.partitions.send(&a0(), DeleteRecords { before: Offset(1), timeout_ms: 1_000, reply });
        deleted.await.expect("deleted");
        assert_eq!(drained(&ready), [(0, 1)]);

        let watcher = park(2).unwrap().expect_err("outdated");
        rig.partitions.send(&a0(), FollowerWatch { seen, deadline_ms: u64::MAX, watcher });
        rig.read(&a0(), 1).await.expect("read after the watch");
        assert_eq!(drained(&ready), [(0, 2)]);
    });
}

#[test]
fn a_small_batch_is_served_from_memory_while_readers_wait_for_it() {
    run(async |rig| {
        open(rig, spec("a", 0)).await;
        let _waiting = watch(rig, 0);
        for (offset, is_copied) in [(0, false), (1, true), (2, false)] {
            rig.append(&a0(), 1, batch(1)).await.expect("appended");
            let copy = read(rig, at(offset)).unwrap().records.unwrap().held();
            let stored = rig.read(&a0(), offset).await.unwrap().records.unwrap().read_to_vec();
            assert_eq!(copy.map(Vec::from), stored.ok().filter(|_| is_copied));
        }
    });
}
