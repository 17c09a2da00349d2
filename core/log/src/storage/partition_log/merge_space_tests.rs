//! Recovery and merge on a disk that cannot hold the pending batches twice.

use super::*;
use crate::storage::{
    DiskFile, DiskLayer, DiskSpace, FileCall, FreeSpaceConfig, OpenLog, PartitionLogRules,
};

const BATCHES: i32 = 8;

fn large() -> Bytes {
    batch(-1, -1, -1, 50)
}

/// A disk with space for the log's batches and two more.
#[derive(Clone, Debug)]
struct TightDisk(CrashDisk);

impl TightDisk {
    fn free(&self) -> u64 {
        let files = self.0.list(Path::new(DIR)).unwrap_or_default();
        let used: u64 = files.iter().filter(|it| it.name.contains(".log")).map(|it| it.len).sum();
        (large().len() as u64 * u64::from(BATCHES.unsigned_abs() + 2)).saturating_sub(used)
    }
}

impl DiskLayer for TightDisk {
    fn inner(&self) -> &dyn Disk {
        &self.0
    }

    fn before_file(&self, _: &Path, _: &dyn DiskFile, call: FileCall<'_>) -> io::Result<()> {
        let FileCall::Write(buffers, _) = call else { return Ok(()) };
        let bytes: u64 = buffers.iter().map(|it| it.len() as u64).sum();
        if bytes <= self.free() { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn space(&self, _: &Path) -> Option<DiskSpace> {
        Some(DiskSpace { free: self.free(), total: 1 << 20 })
    }
}

/// Two segments, in which each batch has its own leader epoch and is therefore a run.
fn intact() -> Replica {
    let mut replica = Replica::with(&[]);
    for epoch in 0..BATCHES {
        if epoch == BATCHES / 2 {
            replica.log.roll_if_older(NOW, i64::MIN).unwrap();
        }
        let context = AppendContext::new(LeaderEpoch(epoch), AppendOrigin::Client);
        replica.log.append_as_leader(NOW, large(), context).unwrap();
    }
    replica
}

fn without_first_batch() -> CrashDisk {
    let disk = intact().disk;
    let file = disk.open(&Path::new(DIR).join("00000000000000000000.log"), OpenMode::Write);
    file.unwrap().write_at(&[IoSlice::new(&[0; 100])], 0).unwrap();
    disk.write_back();
    disk.restart(Survival::Written)
}

fn recover(disk: &CrashDisk) -> Result<Replica, StorageError> {
    let owner = Owner { node_id: 1, cluster_id: "AAAAAAAAAAAAAAAAAAAAAA".to_owned() };
    let tight = Arc::new(TightDisk(disk.clone()));
    let mut dir = LogDir::open(tight, Path::new("/logs"), &owner, uuid::Uuid::nil(), NOW)?;
    dir.enable_space_guard(FreeSpaceConfig { min_free: 500, reserve: 0 });
    let open = OpenLog {
        env: dir.env().clone(),
        dir: Path::new(DIR),
        partition: TopicPartition::new("t", 0),
        config: Arc::default(),
        state: after_power_loss(),
        now: NOW,
        progress: dir.progress(),
    };
    let rules = PartitionLogRules { validation: Arc::default(), producer_expiration_ms: 1_000 };
    let (log, _) = PartitionLog::open(&open, rules)?;
    Ok(Replica { disk: disk.clone(), dir, log })
}

#[test]
fn a_merge_without_space_for_a_copy_survives_a_power_loss_at_any_call() {
    let lose_first_epoch = |it| if it == Data(0) { Lost } else { it };
    let expected = Vec::from_iter(intact().content().into_iter().map(lose_first_epoch));
    for call in 0.. {
        let disk = without_first_batch();
        disk.fault_at(call, Fault::PowerLoss);
        let merged = recover(&disk).and_then(|mut it| it.try_merge(&it.lineage()));
        let is_done = disk.calls() <= call;
        let mut replica = recover(&disk.restart(Survival::Random(call))).unwrap().merged();
        assert_eq!(replica.content(), expected, "call {call}");
        assert!(replica.quarantined().is_empty(), "call {call}");
        if is_done {
            return merged.unwrap();
        }
    }
}

#[test]
fn a_follower_without_space_for_a_copy_fetches_its_pending_batches_again() {
    let mut leader = intact();
    let mut follower = recover(&without_first_batch()).unwrap();
    for _ in 0..BATCHES {
        let from = follower.log.log().log_end_offset();
        let records = leader.log.read(from, 1, Offset(i64::MAX)).unwrap().read_to_vec().unwrap();
        follower.log.append_as_follower(NOW, &records).unwrap();
        follower.log.settle_pending(false).unwrap();
    }
    assert_eq!(follower.content(), leader.content());
    assert!(follower.quarantined().is_empty());
}
