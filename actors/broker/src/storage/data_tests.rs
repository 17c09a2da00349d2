//! Tests of reads that have to wait for the disk, and of reads at the end of a damaged log.

use std::path::Path;
use std::sync::Arc;

use ottla_log::storage::crash::CrashDisk;
use ottla_wire::base::TopicPartition;

use crate::partition::testing::{Rig, batch, spec, until};

fn name() -> TopicPartition {
    TopicPartition::new("t", 0)
}

#[test]
fn a_cold_read_during_appends_fills_its_response() {
    actix_rt::System::new().block_on(async {
        let (disk, records) = (CrashDisk::new(), batch(500));
        let rig = Rig::on(Arc::new(disk.clone()), Path::new("/logs"));
        rig.open(spec("t", 0)).await;
        let count = 600_000 / records.len();
        for _ in 0..count {
            rig.append(&name(), -1, records.clone()).await.expect("appended");
        }
        disk.evict_pages();
        let found = rig.read(&name(), 0).await.expect("read").records.expect("records");
        assert_eq!(found.length as usize, count * records.len());
        assert!(rig.close().await);
    });
}

#[test]
fn consumers_reach_the_end_of_an_only_replica_whose_checkpoint_was_raised() {
    for file in ["recovery-point-offset-checkpoint", "replication-offset-checkpoint"] {
        let dir = tempfile::tempdir().expect("a directory");
        actix_rt::System::new().block_on(async {
            let rig = Rig::real(dir.path());
            rig.open(spec("t", 0)).await;
            rig.append(&name(), -1, batch(5)).await.expect("appended");
            assert!(rig.close().await);
            std::fs::write(dir.path().join(file), "0\n1\nt 0 95\n").expect("written");
            let rig = Rig::real(dir.path());
            let end = rig.open(spec("t", 0)).await.log_end;
            until(async || rig.partitions.high_watermark(&name()) == Some(end)).await;
            assert_eq!(rig.offsets(&name()).await, [0, 94]);
            assert!(rig.close().await);
        });
    }
}
