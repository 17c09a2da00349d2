//! Tests with a disk that is slower than the writes to one log.

use std::sync::Arc;

use futures_util::FutureExt;
use ottla_wire::base::{Offset, TopicPartition};

use crate::partition::testing::{Rig, batch, spec, until};
use crate::storage::StorageOptions;
use crate::storage::slow_disk::SlowDisk;

#[test]
fn write_back_throttles_only_the_fast_log_and_keeps_its_order() {
    let dir = tempfile::tempdir().expect("a directory");
    actix_rt::System::new().block_on(async {
        let disk = SlowDisk { dirty_allowance: Some(64 << 10), ..SlowDisk::default() };
        let rig = Rig::with(Arc::new(disk.clone()), dir.path(), StorageOptions::default());
        let (heavy, small) = (TopicPartition::new("heavy", 0), TopicPartition::new("small", 0));
        rig.open(spec("heavy", 0)).await;
        rig.open(spec("small", 0)).await;
        disk.write_backs.set(true);

        // The dirty limit is soon reached; further appends are then held.
        let dirty = rig.storage.dirs()[0].dirty();
        let mut written = 0;
        while !dirty.is_full() {
            let appended = rig.append(&heavy, 1, batch(100)).await.expect("appended");
            assert_eq!(appended.first_offset, Offset(100 * written));
            written += 1;
            assert!(written < 1_000, "the dirty limit is never reached");
        }
        until(async || *disk.write_backs.waiting.lock() > 0).await;
        let mut waiting: Vec<_> = (0..5).map(|_| rig.append(&heavy, 1, batch(100))).collect();
        for turn in 0..20 {
            let served = rig.append(&small, 1, batch(1)).await.expect("appended");
            assert_eq!(served.first_offset, Offset(turn));
        }
        assert!(waiting.iter_mut().all(|append| append.now_or_never().is_none()));

        disk.write_backs.set(false);
        for append in waiting {
            assert_eq!(append.await.expect("appended").first_offset, Offset(100 * written));
            written += 1;
        }
        // Deleting a log releases its share of the dirty bytes.
        rig.partitions.stop(&heavy, true).await;
        rig.partitions.stop(&small, true).await;
        until(async || dirty.bytes.load(super::Ordering::Relaxed) == 0).await;
        assert!(rig.close().await);
    });
}

#[test]
fn idle_logs_are_written_back_under_dirty_page_pressure() {
    let dir = tempfile::tempdir().expect("a directory");
    actix_rt::System::new().block_on(async {
        let disk = SlowDisk { dirty_allowance: Some(64 << 10), ..SlowDisk::default() };
        let options = StorageOptions { checkpoint_ms: 1, ..StorageOptions::default() };
        let rig = Rig::with(Arc::new(disk.clone()), dir.path(), options);
        let (heavy, idle) = (TopicPartition::new("heavy", 0), TopicPartition::new("idle", 0));
        rig.open(spec("heavy", 0)).await;
        rig.open(spec("idle", 0)).await;
        disk.write_backs.set(true);

        let dirty = rig.storage.dirs()[0].dirty();
        let bytes = || dirty.bytes.load(super::Ordering::Relaxed);
        while bytes() < 16 << 10 {
            rig.append(&idle, 1, batch(100)).await.expect("appended");
        }
        let kept = bytes();
        while !dirty.is_near_limit() {
            rig.append(&heavy, 1, batch(100)).await.expect("appended");
        }
        let much = bytes();
        until(async || bytes() <= much - kept).await;

        disk.write_backs.set(false);
        assert!(rig.close().await);
    });
}
