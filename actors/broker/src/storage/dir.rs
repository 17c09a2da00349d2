//! The state of one log directory that its storage actors share.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::Addr;
use arc_swap::ArcSwapOption;
use ottla_log::storage::{Checkpoint, LogDir, StorageError};
use ottla_wire::base::{HashMap, HashSet, TopicId, TopicPartition};
use parking_lot::Mutex;
use uuid::Uuid;

use super::disk_latency::SlowDiskDetector;
use super::events::{LogLost, LogOwner};
use super::journal::JournalActor;
use super::offload::OffloadedLogs;
use super::room::Room;
use super::write_back::Dirty;
use super::{DamagedLogs, LeaderClocks, StorageActor};

/// Called once when a directory goes offline, with its `directory.id`.
pub(crate) type OfflineWatch = Arc<dyn Fn(Uuid) + Send + Sync>;

/// A log that was renamed to `-stray` to make way for a new topic of the same name.
pub(crate) struct DisplacedLog {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: TopicId,
    pub(crate) path: PathBuf,
}

/// An open log directory, its storage actors, and the partitions attached to it.
pub(crate) struct StorageDir {
    log_dir: Arc<LogDir>,
    actors: Vec<ArcSwapOption<Addr<StorageActor>>>,
    pub(super) journal: ArcSwapOption<Addr<JournalActor>>,
    /// For each core, the partitions whose logs its storage actor has, or had before a restart.
    attached: Vec<Mutex<HashMap<TopicPartition, Arc<dyn LogOwner>>>>,
    /// The logs that were found at startup and have not been opened since. The directory's
    /// clean-shutdown marker applies only to these.
    unopened: Mutex<HashSet<TopicPartition>>,
    /// The partitions whose logs have moved from here to another directory.
    moved_out: Mutex<HashSet<TopicPartition>>,
    /// The partitions whose logs must not be compacted now, once for each pause.
    cleaning_paused: Mutex<Vec<TopicPartition>>,
    /// The logs displaced since the last reconciliation; one per directory that was found on disk.
    displaced: Mutex<Vec<DisplacedLog>>,
    slow_disk_detector: Arc<SlowDiskDetector>,
    dirty: Arc<Dirty>,
    pub(super) room: Room,
    offloaded: OffloadedLogs,
    damaged: Arc<DamagedLogs>,
    pub(super) leader_clocks: Arc<LeaderClocks>,
    /// Whether a log has asked what its queues have finished since that was last looked into.
    pub(crate) asks_about_queues: AtomicBool,
    offline_notified: AtomicBool,
    resigning: AtomicBool,
    watch: Mutex<Option<OfflineWatch>>,
}

impl StorageDir {
    /// Creates the directory's shared state. `dirty` is the limit on bytes that await write-back;
    /// at that limit, appends wait for the disk.
    pub(super) fn new(
        log_dir: Arc<LogDir>,
        cores: usize,
        dirty: u64,
        damaged: Arc<DamagedLogs>,
        leader_clocks: Arc<LeaderClocks>,
    ) -> Arc<Self> {
        Arc::new(Self {
            slow_disk_detector: Arc::new(SlowDiskDetector::of(Arc::clone(&log_dir.env().disk))),
            journal: ArcSwapOption::empty(),
            unopened: Mutex::new(log_dir.partitions().iter().cloned().collect()),
            log_dir,
            actors: (0..cores).map(|_| ArcSwapOption::empty()).collect(),
            attached: (0..cores).map(|_| Mutex::default()).collect(),
            moved_out: Mutex::default(),
            cleaning_paused: Mutex::default(),
            displaced: Mutex::default(),
            dirty: Dirty::new(dirty),
            room: Room::new(cores),
            offloaded: OffloadedLogs::default(),
            damaged,
            leader_clocks,
            asks_about_queues: AtomicBool::new(false),
            offline_notified: AtomicBool::new(false),
            resigning: AtomicBool::new(false),
            watch: Mutex::default(),
        })
    }

    /// The underlying log directory.
    #[must_use]
    pub(crate) fn log_dir(&self) -> &Arc<LogDir> {
        &self.log_dir
    }

    /// Whether the broker has asked to give up its leaderships in this directory, and has yet to
    /// learn the outcome.
    pub(crate) fn is_resigning(&self) -> bool {
        self.resigning.load(Ordering::Acquire)
    }

    pub(crate) fn set_resigning(&self, resigning: bool) {
        self.resigning.store(resigning, Ordering::Release);
    }

    /// The `directory.id`.
    #[must_use]
    pub(crate) fn id(&self) -> Uuid {
        self.log_dir.meta().directory_id
    }

    /// Whether the directory is online and may be written to.
    #[must_use]
    pub(crate) fn is_online(&self) -> bool {
        !self.log_dir.health().is_offline()
    }

    /// The storage actor of a core.
    #[must_use]
    pub(crate) fn storage(&self, core: usize) -> Option<Arc<Addr<StorageActor>>> {
        self.actors.get(core).and_then(ArcSwapOption::load_full)
    }

    /// The storage actors of all cores.
    #[must_use]
    pub(crate) fn storages(&self) -> Vec<Arc<Addr<StorageActor>>> {
        self.actors.iter().filter_map(ArcSwapOption::load_full).collect()
    }

    pub(super) fn others(&self, core: usize) -> Vec<Arc<Addr<StorageActor>>> {
        let others = self.actors.iter().enumerate().filter(|(at, _)| *at != core);
        others.filter_map(|(_, actor)| actor.load_full()).collect()
    }

    pub(super) fn publish(&self, core: usize, addr: Arc<Addr<StorageActor>>) {
        if let Some(actor) = self.actors.get(core) {
            actor.store(Some(addr));
        }
    }

    pub(crate) fn attach(&self, core: usize, partition: &TopicPartition, addr: &Arc<dyn LogOwner>) {
        if let Some(attached) = self.attached.get(core) {
            attached.lock().insert(partition.clone(), Arc::clone(addr));
        }
    }

    pub(crate) fn detach(&self, core: usize, partition: &TopicPartition) {
        if let Some(attached) = self.attached.get(core) {
            attached.lock().remove(partition);
        }
    }

    pub(super) fn attached(&self, core: usize) -> Vec<Arc<dyn LogOwner>> {
        let Some(attached) = self.attached.get(core) else { return Vec::new() };
        attached.lock().values().map(Arc::clone).collect()
    }

    /// Returns the number of open logs.
    #[must_use]
    pub(crate) fn log_count(&self) -> usize {
        self.attached.iter().map(|attached| attached.lock().len()).sum()
    }

    /// Whether opening a log is likely to create it. This is a guess that needs no disk access.
    pub(super) fn is_likely_new(&self, partition: &TopicPartition) -> bool {
        self.log_dir.checkpoint(Checkpoint::RecoveryPoint, partition).is_none()
            && !self.unopened.lock().contains(partition)
    }

    /// Records that a log is opened. Returns whether it is still as the previous process left it.
    pub(super) fn first_open(&self, partition: &TopicPartition) -> bool {
        self.unopened.lock().remove(partition)
    }

    /// Records that a partition's log has moved away, so that an attach here does not create a new,
    /// empty log.
    pub(super) fn mark_moved_out(&self, partition: &TopicPartition) {
        self.moved_out.lock().insert(partition.clone());
    }

    /// Records that a partition's log belongs in this directory.
    pub(crate) fn mark_moved_in(&self, partition: &TopicPartition) {
        self.moved_out.lock().remove(partition);
    }

    /// Whether a partition's log has moved to another directory.
    pub(super) fn has_moved_out(&self, partition: &TopicPartition) -> bool {
        self.moved_out.lock().contains(partition)
    }

    pub(super) fn pause_cleaning(&self, partition: &TopicPartition) {
        self.cleaning_paused.lock().push(partition.clone());
    }

    pub(super) fn resume_cleaning(&self, partition: &TopicPartition) {
        let mut paused = self.cleaning_paused.lock();
        if let Some(at) = paused.iter().position(|it| it == partition) {
            paused.swap_remove(at);
        }
    }

    pub(super) fn is_cleaning_paused(&self, partition: &TopicPartition) -> bool {
        self.cleaning_paused.lock().contains(partition) || self.damaged.pauses_cleaning(partition)
    }

    /// The damaged logs of all directories.
    pub(crate) fn damaged(&self) -> &DamagedLogs {
        &self.damaged
    }

    pub(super) fn add_displaced(&self, log: DisplacedLog) {
        self.displaced.lock().push(log);
    }

    /// Takes the logs that new topics have displaced since the last call.
    pub(crate) fn take_displaced(&self) -> Vec<DisplacedLog> {
        std::mem::take(&mut *self.displaced.lock())
    }

    /// Waits until a partition's log is no longer offloaded to a worker thread.
    pub(crate) async fn await_return(&self, partition: &TopicPartition) {
        self.offloaded.await_return(partition).await;
    }

    /// A count that rises while offloaded work completes or gets through more bytes; `None` while
    /// there is none.
    pub(crate) fn offload_progress(&self) -> Option<u64> {
        self.offloaded.progress().map(|returns| returns + self.log_dir.health().progress_bytes())
    }

    /// The slow-disk detector.
    pub(super) fn slow_disk_detector(&self) -> &Arc<SlowDiskDetector> {
        &self.slow_disk_detector
    }

    /// The count of dirty bytes: written by the logs but possibly not on disk yet.
    pub(super) fn dirty(&self) -> &Arc<Dirty> {
        &self.dirty
    }

    /// The logs that are offloaded to workers.
    pub(super) fn offloaded(&self) -> &OffloadedLogs {
        &self.offloaded
    }

    /// Sets the callback for when the directory goes offline; calls it immediately if it already
    /// is.
    pub(crate) fn watch(&self, watch: OfflineWatch) {
        if self.is_online() {
            *self.watch.lock() = Some(watch);
        } else {
            watch(self.id());
        }
    }

    /// Takes the directory offline after a storage actor has exceeded its restart limit.
    pub(super) fn fail_permanently(&self) {
        let source = std::io::Error::other("its storage actor panicked too often");
        let path = self.log_dir.path().to_owned();
        self.log_dir.health().fail(StorageError::Io { action: "serve", path, source });
        for core in 0..self.attached.len() {
            for partition in self.attached(core) {
                partition.notify(LogLost::Failed);
            }
        }
        self.notify_offline();
    }

    pub(super) fn notify_offline(&self) {
        if !self.offline_notified.swap(true, Ordering::AcqRel) {
            let watch = self.watch.lock().clone();
            if let Some(watch) = watch {
                watch(self.id());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::testing::{Rig, spec};

    #[actix::test]
    async fn only_logs_from_before_the_start_are_tracked_until_their_first_open() {
        let path = tempfile::tempdir().expect("a directory");
        let rig = Rig::real(path.path());
        rig.open(spec("old", 0)).await;
        assert!(rig.close().await);

        let rig = Rig::real(path.path());
        let dir = Arc::clone(rig.storage.dirs().first().expect("a log directory"));
        let (old, new) = (TopicPartition::new("old", 0), TopicPartition::new("new", 0));
        assert!(dir.is_likely_new(&new) && !dir.is_likely_new(&old));
        assert_eq!([&old, &old, &new].map(|it| dir.first_open(it)), [true, false, false]);
        assert!(dir.unopened.lock().is_empty(), "topics that come and go must leave no entry");
        rig.crash().await;
    }
}
