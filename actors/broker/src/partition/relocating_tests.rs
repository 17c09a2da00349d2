//! Tests that appends and reads are unaffected when a log moves to another directory.

use std::sync::Arc;

use ottla_log::storage::RealDisk;
use ottla_log::storage::relocation::FutureLog;
use ottla_runtime::{ReplyPort, new_id, now, tell};
use ottla_wire::base::{Offset, TopicId, TopicPartition};
use tokio::sync::Mutex;

use super::super::testing::{PanicNow, Rig, batch, spec, until};
use super::{Relocate, Relocated};
use crate::partition::PartitionSpec;
use crate::storage::messages::PanicNow as StoragePanicNow;
use crate::storage::slow_disk::SlowDisk;
use crate::storage::{StorageDir, StorageOptions};

/// Replaces a partition's log with an initially empty future replica in `to`.
async fn relocate(rig: &Rig, partition: &TopicPartition, to: &Arc<StorageDir>) -> bool {
    let spec = rig.partitions.spec(partition).expect("it runs");
    swap_in(rig, &spec, spec.topic_id, to).await
}

/// Asks for a swap in the name of `topic_id`, with a future replica that is created for `spec`.
async fn swap_in(rig: &Rig, spec: &PartitionSpec, topic_id: TopicId, to: &Arc<StorageDir>) -> bool {
    let copy = FutureLog::open(to.log_dir(), spec.future_log_spec(), None, now(), new_id());
    send_swap(rig, &spec.partition, topic_id, copy.expect("a copy"), to).await
}

async fn send_swap(
    rig: &Rig,
    partition: &TopicPartition,
    topic_id: TopicId,
    copy: FutureLog,
    to: &Arc<StorageDir>,
) -> bool {
    let (reply, response) = ReplyPort::oneshot();
    let copy = Box::new(copy);
    let claim = Arc::new(Mutex::default()).lock_owned().await;
    let relocate = Relocate { topic_id, copy, claim, to: Arc::clone(to), reply };
    rig.partitions.send(partition, relocate);
    matches!(response.await, Some(Relocated::Done))
}

#[actix::test]
async fn a_partition_checks_the_topic_before_a_swap_and_the_offsets_after_it() {
    let roots = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let paths = roots.each_ref().map(tempfile::TempDir::path);
    let rig = Rig::over(Arc::new(RealDisk), &paths, StorageOptions::default());
    let own = spec("a", 0);
    let other = PartitionSpec { topic_id: TopicId::from_u128(78), ..own.clone() };
    let to = &rig.storage.dirs()[1];
    rig.open(own.clone()).await;
    rig.append(&own.partition, 1, batch(2)).await.expect("appended");

    assert!(!swap_in(&rig, &other, other.topic_id, to).await);
    assert_eq!(rig.offsets(&own.partition).await, [0]);

    // A damaged topic id makes the new directory start with an empty log.
    assert!(!swap_in(&rig, &other, own.topic_id, to).await);
    until(async || rig.partitions.high_watermark(&own.partition) == Some(Offset::ZERO)).await;
    assert!(rig.close().await);
}

#[test]
fn appends_and_reads_wait_for_a_log_on_its_way() {
    let roots = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let paths = roots.each_ref().map(tempfile::TempDir::path);
    actix_rt::System::new().block_on(async {
        let rig = Rig::over(Arc::new(RealDisk), &paths, StorageOptions::default());
        let a0 = TopicPartition::new("a", 0);
        rig.open(spec("a", 0)).await;
        for _ in 0..10 {
            rig.append(&a0, 1, batch(2)).await.expect("appended");
        }
        let mut end = 20;
        for turn in 0..4 {
            let here = rig.partitions.dir(&a0).expect("it has a log");
            let mut others = rig.storage.dirs().iter().filter(|dir| dir.id() != here.id());
            let to = others.next().expect("another directory");
            let moved = relocate(&rig, &a0, to);
            let writes = async {
                for at in 0..50 {
                    let info = rig.append(&a0, -1, batch(2)).await.expect("no append is rejected");
                    assert_eq!(info.first_offset, Offset(end + at * 2));
                    assert!(
                        rig.read(&a0, end + at * 2)
                            .await
                            .expect("no read is rejected")
                            .records
                            .is_some()
                    );
                }
            };
            let (moved, ()) = futures_util::join!(moved, writes);
            assert!(moved, "turn {turn}");
            end += 100;
            assert_eq!(rig.partitions.dir(&a0).expect("it has a log").id(), to.id());
            assert!(!here.log_dir().has_partition_dir(&a0).expect("asked"));
            let expected: Vec<i64> = (0..end / 2).map(|at| at * 2).collect();
            assert_eq!(rig.offsets(&a0).await, expected);
            // After a panic, both the partition actor and the storage actor must find the log in
            // its new directory.
            if turn == 1 {
                tell(&rig.partitions.route(&a0).expect("it runs").addr, PanicNow);
            }
            for storage in here.storages().into_iter().chain(to.storages()) {
                if turn == 2 {
                    tell(&storage, StoragePanicNow);
                }
            }
            until(async || rig.append(&a0, 1, batch(2)).await.is_ok()).await;
            end += 2;
        }
        assert!(rig.close().await);

        let rig = Rig::over(Arc::new(RealDisk), &paths, StorageOptions::default());
        let holder = rig.storage.dir_at_startup(&a0).expect("one of them has it");
        let bounds = rig.partitions.start(spec("a", 0), holder).await.expect("it opens");
        assert_eq!(bounds.log_end, Offset(end));
        assert!(rig.close().await);
    });
}

#[actix::test]
async fn a_swap_leaves_nothing_in_the_old_directory_if_the_storage_actor_panics() {
    let roots = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let paths = roots.each_ref().map(tempfile::TempDir::path);
    let disk = SlowDisk::default();
    let rig = Rig::over(Arc::new(disk.clone()), &paths, StorageOptions::default());
    let [from, to] = rig.storage.dirs() else { panic!("two directories") };
    let partition = TopicPartition::new("heavy", 0);
    rig.open(spec("heavy", 0)).await;
    rig.append(&partition, 1, batch(2)).await.expect("appended");
    let swap = async {
        let spec = rig.partitions.spec(&partition).expect("it runs");
        let copy = FutureLog::open(to.log_dir(), spec.future_log_spec(), None, now(), new_id());
        disk.writes.set(true);
        send_swap(&rig, &partition, spec.topic_id, copy.expect("a copy"), to).await
    };
    let fault = async {
        until(async || *disk.writes.waiting.lock() > 0).await;
        rig.restart("storage").await;
        disk.writes.set(false);
    };
    futures_util::join!(swap, fault);

    until(async || rig.append(&partition, 1, batch(2)).await.is_ok()).await;
    assert_eq!(rig.offsets(&partition).await, [0, 2]);
    assert_eq!(rig.partitions.dir(&partition).expect("it has a log").id(), to.id());
    assert!(!from.log_dir().has_partition_dir(&partition).expect("asked"));
    assert_eq!(from.log_count(), 0);
    assert!(rig.close().await);
}
