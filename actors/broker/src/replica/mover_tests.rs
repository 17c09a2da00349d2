//! Tests of moves between log directories that meet a deleted topic, a full disk or a panic.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_config::Settings;
use ottla_log::storage::relocation::FutureLog;
use ottla_log::storage::{Disk, DiskLayer, DiskSpace, FreeSpaceConfig};
use ottla_metadata::{ConfigRecord, MetadataImage, MetadataRecord, ResourceType};
use ottla_runtime::{new_id, now};
use ottla_wire::base::{TopicId, TopicPartition};
use tempfile::TempDir;

use crate::controller::ControllerHandle;
use crate::partition::PartitionSpec;
use crate::partition::testing::{BROKER, Rig, batch, open_dir, spec, until};
use crate::replica::relocate::{RelocationHandles, request_move, resume};
use crate::storage::StorageOptions;
use crate::storage::slow_disk::SlowDisk;

/// A disk on which the directory `b` can run out of space.
#[derive(Clone, Debug, Default)]
struct SmallDisk {
    slow: SlowDisk,
    is_b_full: Arc<AtomicBool>,
}

impl DiskLayer for SmallDisk {
    fn inner(&self) -> &dyn Disk {
        &self.slow
    }

    fn space(&self, path: &Path) -> Option<DiskSpace> {
        let is_full = path.ends_with("b") && self.is_b_full.load(Ordering::SeqCst);
        Some(DiskSpace { free: if is_full { 50 } else { 1 << 30 }, total: 1 << 30 })
    }
}

/// A broker's partitions on the log directories `a`, `b` and `c`.
struct Moves {
    rig: Rig,
    handles: RelocationHandles,
    disk: SmallDisk,
    root: TempDir,
}

impl Moves {
    fn new() -> Self {
        let root = TempDir::new().unwrap();
        let disk = SmallDisk::default();
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let paths = ["a", "b", "c"].map(|name| root.path().join(name));
        let open = |path: &PathBuf| {
            let mut dir = open_dir(&shared, path);
            dir.enable_space_guard(FreeSpaceConfig { min_free: 0, reserve: 0 });
            dir
        };
        let rig = Rig::of(paths.iter().map(open).collect(), StorageOptions::default());
        let log_dirs = paths.map(|path| path.display().to_string()).join(",");
        let settings = Arc::new(Settings::with([("log.dirs", log_dirs.as_str())]).unwrap());
        let handles = RelocationHandles {
            broker_id: BROKER,
            dynamic: Arc::new(ArcSwap::new(Arc::clone(&settings))),
            settings,
            image: Arc::default(),
            partitions: Arc::clone(&rig.partitions),
            storage: Arc::clone(&rig.storage),
            controller: ControllerHandle::new(rig.supervisor.fatal_error().clone()),
            supervisor: rig.supervisor.clone(),
        };
        Self { rig, handles, disk, root }
    }

    /// Starts a partition in `a`, with two batches.
    async fn create(&self, spec: PartitionSpec) -> TopicPartition {
        let partition = spec.partition.clone();
        self.rig.open(spec).await;
        for _ in 0..2 {
            self.rig.append(&partition, 1, batch(2)).await.unwrap();
        }
        partition
    }

    fn request(&self, partition: &TopicPartition, dir: &str) {
        let path = self.root.path().join(dir);
        request_move(&self.handles, partition, path.to_str().unwrap()).unwrap();
    }

    /// Stops all copying with a throttle of 0, or removes the throttle.
    fn set_throttled(&self, is_throttled: bool) {
        let record = MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Broker.code(),
            resource_name: BROKER.to_string(),
            name: "replica.alter.log.dirs.io.max.bytes.per.second".to_owned(),
            value: is_throttled.then(|| "0".to_owned()),
        });
        self.handles.image.store(Arc::new(MetadataImage::default().apply(&[record]).unwrap().0));
    }

    fn is_in(&self, partition: &TopicPartition, dir: &str) -> bool {
        self.rig.partitions.dir(partition).unwrap().log_dir().path().ends_with(dir)
    }

    fn futures_in(&self, dir: &str) -> usize {
        let entries = std::fs::read_dir(self.root.path().join(dir)).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().ends_with("-future")).count()
    }

    fn movers(&self) -> usize {
        self.rig.supervisor.activities().iter().filter(|it| it.kind() == "mover").count()
    }
}

fn recreated(topic: &str) -> PartitionSpec {
    PartitionSpec { topic_id: TopicId::from_u128(78), ..spec(topic, 0) }
}

#[actix::test]
async fn a_move_ends_with_its_partition() {
    let moves = Moves::new();
    moves.set_throttled(true);
    // Two moves copy, and the third waits for its turn.
    let topics = ["t", "u", "v"];
    for topic in topics {
        moves.request(&moves.create(spec(topic, 0)).await, "b");
    }
    until(async || moves.futures_in("b") == 2).await;
    for topic in topics.into_iter().rev() {
        moves.rig.partitions.stop(&TopicPartition::new(topic, 0), true).await;
    }
    assert_eq!(moves.futures_in("b"), 0);
    assert!(moves.rig.partitions.relocations().list().is_empty());

    let partition = moves.create(recreated("t")).await;
    moves.set_throttled(false);
    until(async || moves.movers() == 0).await;
    assert!(moves.is_in(&partition, "a"));
    assert_eq!(moves.rig.offsets(&partition).await, [0, 2]);
    assert!(moves.rig.close().await);
}

#[actix::test]
async fn a_stop_waits_for_the_work_on_a_future_replica() {
    let moves = Moves::new();
    // The log stays empty, so that closing it writes nothing and only the mover meets the gate.
    let partition = TopicPartition::new("heavy", 0);
    moves.rig.open(spec("heavy", 0)).await;
    let writes = &moves.disk.slow.writes;
    writes.set(true);
    moves.request(&partition, "b");
    until(async || *writes.waiting.lock() > 0).await;
    let mut stopped = moves.rig.partitions.stop(&partition, false);
    until(async || moves.rig.storage.dirs()[0].log_count() == 0).await;
    let was_stopped = tokio::time::timeout(Duration::from_millis(300), &mut stopped).await.is_ok();
    writes.set(false);
    assert!(!was_stopped);
    stopped.await;
    assert_eq!(moves.futures_in("b"), 0);
    assert!(moves.rig.close().await);
}

#[actix::test]
async fn the_future_replica_of_a_deleted_topic_does_not_move_the_next_one() {
    let moves = Moves::new();
    let partition = moves.create(recreated("t")).await;
    let b = moves.rig.storage.dirs()[1].log_dir();
    let left = FutureLog::open(b, spec("t", 0).future_log_spec(), None, now(), new_id()).unwrap();
    b.keep_future(partition, left.path().to_owned());
    drop(left);
    resume(&moves.handles, &MetadataImage::default());
    assert_eq!(moves.movers(), 0);
    assert_eq!(moves.futures_in("b"), 0);
    assert!(moves.rig.close().await);
}

#[actix::test]
async fn moves_that_wait_for_room_do_not_block_another() {
    let moves = Moves::new();
    moves.set_throttled(true);
    moves.disk.is_b_full.store(true, Ordering::SeqCst);
    let paused = [moves.create(spec("t", 0)).await, moves.create(spec("u", 0)).await];
    paused.iter().for_each(|partition| moves.request(partition, "b"));
    until(async || moves.futures_in("b") == 2).await;
    moves.set_throttled(false);

    let other = moves.create(spec("v", 0)).await;
    moves.request(&other, "c");
    until(async || moves.is_in(&other, "c")).await;
    assert!(paused.iter().all(|partition| moves.is_in(partition, "a")));

    moves.disk.is_b_full.store(false, Ordering::SeqCst);
    until(async || moves.movers() == 0).await;
    assert!(paused.iter().all(|partition| moves.is_in(partition, "b")));
    assert!(moves.rig.close().await);
}

#[actix::test]
async fn a_restarted_mover_continues_with_the_same_future_replica() {
    let moves = Moves::new();
    let partition = moves.create(spec("heavy", 0)).await;
    let writes = &moves.disk.slow.writes;
    moves.set_throttled(true);
    writes.set(true);
    moves.request(&partition, "b");
    // The first panic comes while a worker thread creates the future replica.
    until(async || *writes.waiting.lock() > 0).await;
    moves.rig.restart("mover").await;
    writes.set(false);
    moves.rig.restart("mover").await;
    moves.set_throttled(false);

    until(async || moves.movers() == 0).await;
    assert!(moves.is_in(&partition, "b"));
    assert_eq!(moves.futures_in("b"), 0);
    assert_eq!(moves.rig.offsets(&partition).await, [0, 2]);
    assert!(moves.rig.partitions.relocations().list().is_empty());
    assert!(moves.rig.close().await);
}
