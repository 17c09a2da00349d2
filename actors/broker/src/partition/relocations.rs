//! Tracks the replicas that are moving between this broker's log directories, and their progress.
//!
//! A [`Relocation`] is the state of a move that outlives the restarts of its mover. It belongs to
//! one hosted partition, and is aborted when that partition stops.

use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use ottla_metadata::MoveReason;
use ottla_wire::base::{HashMap, Offset, TopicId, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedMutexGuard, Semaphore};

use super::partitions::PendingStop;
use crate::storage::StorageDir;
use crate::throttle::{ReassignmentRate, Side, Throttle};

/// The maximum number of preferred directories remembered for partitions that are not hosted here.
/// Further ones are ignored.
const MAX_PREFERRED_DIRS: usize = 100_000;

/// The maximum number of replicas copied between log directories at once. More would only slow each
/// copy down.
const MAX_CONCURRENT_COPIES: usize = 2;

/// The replicas of this broker that are to move to other log directories.
pub(crate) struct Relocations {
    in_progress: Mutex<HashMap<TopicPartition, Arc<Relocation>>>,
    /// The preferred log directories of partitions that are not hosted here yet.
    preferred_dirs: Mutex<HashMap<TopicPartition, Arc<StorageDir>>>,
    /// Limits how many replicas are copied between log directories at once.
    pub(crate) copy_permits: Arc<Semaphore>,
    /// The throttle shared by all copies between log directories.
    pub(crate) throttle: Throttle,
    /// Limits the copies that the balancer has started.
    pub(crate) reassignment_rate: ReassignmentRate,
}

impl Default for Relocations {
    fn default() -> Self {
        Self {
            in_progress: Mutex::default(),
            preferred_dirs: Mutex::default(),
            copy_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_COPIES)),
            throttle: Throttle::new(Side::Directories),
            reassignment_rate: ReassignmentRate::default(),
        }
    }
}

/// One replica's move to another log directory, in progress.
pub(crate) struct Relocation {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: TopicId,
    target: Mutex<Arc<StorageDir>>,
    /// Why the balancer has started the move; `None` if it is an operator's.
    reason: Mutex<Option<MoveReason>>,
    /// The size of the future replica in bytes.
    bytes: AtomicU64,
    /// How many offsets the future replica is behind the current log.
    offset_lag: AtomicI64,
    future: Arc<tokio::sync::Mutex<FutureDir>>,
    /// Set once the partition is stopping. Its stop is complete only when this is dropped.
    stop: OnceLock<Arc<PendingStop>>,
    /// Wakes the mover when the target has changed or the partition is stopping.
    changed: Notify,
}

/// What a move has on disk.
#[derive(Default)]
pub(crate) enum FutureDir {
    /// There is no future replica.
    #[default]
    Absent,
    /// The future replica is in this log directory, at this path.
    At(Arc<StorageDir>, PathBuf),
    /// The future replica has become the log.
    Promoted,
}

/// The right to change the files of a future replica. It travels with each piece of work on them,
/// so a mover that has lost track of such work can wait for it, and then read its outcome.
pub(crate) type FutureClaim = OwnedMutexGuard<FutureDir>;

/// A future replica, as DescribeLogDirs reports it.
pub(crate) struct FutureReplicaView {
    pub(crate) partition: TopicPartition,
    pub(crate) dir: Arc<StorageDir>,
    pub(crate) bytes: u64,
    pub(crate) offset_lag: i64,
    pub(crate) reason: Option<MoveReason>,
}

impl Relocations {
    /// Sets a replica's target directory, replacing any earlier target. Returns the `Relocation` if
    /// none was in progress, in which case the caller must carry it out.
    pub(super) fn set_target(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        target: &Arc<StorageDir>,
    ) -> Option<Arc<Relocation>> {
        let mut in_progress = self.in_progress.lock();
        if let Some(relocation) = in_progress.get(partition) {
            relocation.retarget(target);
            *relocation.reason.lock() = None;
            return None;
        }
        let relocation = Arc::new(Relocation {
            partition: partition.clone(),
            topic_id,
            target: Mutex::new(Arc::clone(target)),
            reason: Mutex::default(),
            bytes: AtomicU64::new(0),
            offset_lag: AtomicI64::new(0),
            future: Arc::default(),
            stop: OnceLock::new(),
            changed: Notify::new(),
        });
        in_progress.insert(partition.clone(), Arc::clone(&relocation));
        Some(relocation)
    }

    /// Marks a replica's move, if any, as the balancer's.
    pub(crate) fn mark(&self, partition: &TopicPartition, reason: MoveReason) {
        if let Some(relocation) = self.in_progress.lock().get(partition) {
            *relocation.reason.lock() = Some(reason);
        }
    }

    /// Whether a replica is being moved to another log directory.
    pub(crate) fn is_in_progress(&self, partition: &TopicPartition) -> bool {
        self.in_progress.lock().contains_key(partition)
    }

    /// Cancels a replica's move, if any, by making its current directory the target.
    pub(crate) fn cancel(&self, partition: &TopicPartition, here: &Arc<StorageDir>) {
        if let Some(relocation) = self.in_progress.lock().get(partition) {
            relocation.retarget(here);
        }
    }

    /// Aborts the move of a partition that is stopping, if any. Keeps `stop` until the mover has
    /// removed the future replica and ended.
    pub(super) fn abort(&self, partition: &TopicPartition, stop: Arc<PendingStop>) {
        let Some(relocation) = self.in_progress.lock().remove(partition) else { return };
        relocation.stop.get_or_init(|| stop);
        relocation.changed.notify_one();
    }

    /// Ends a move to the directory `target`, successful or not. Returns false, and keeps the move
    /// in progress, if the target has changed in the meantime.
    pub(crate) fn end(&self, relocation: &Arc<Relocation>, target: &StorageDir) -> bool {
        let mut in_progress = self.in_progress.lock();
        let listed = in_progress.get(&relocation.partition);
        if !listed.is_some_and(|it| Arc::ptr_eq(it, relocation)) {
            // The move has been aborted.
            return true;
        }
        let is_last = relocation.target().id() == target.id();
        if is_last {
            in_progress.remove(&relocation.partition);
        }
        is_last
    }

    /// Returns the future replicas that are being copied.
    pub(crate) fn list(&self) -> Vec<FutureReplicaView> {
        let in_progress = self.in_progress.lock();
        let all = in_progress.iter().map(|(partition, relocation)| FutureReplicaView {
            partition: partition.clone(),
            dir: relocation.target(),
            reason: relocation.reason(),
            bytes: relocation.bytes.load(Ordering::Relaxed),
            offset_lag: relocation.offset_lag.load(Ordering::Relaxed),
        });
        all.collect()
    }

    /// Records the directory in which to create a partition if it is assigned to this broker.
    pub(crate) fn set_preferred_dir(&self, partition: &TopicPartition, dir: &Arc<StorageDir>) {
        let mut preferred = self.preferred_dirs.lock();
        if preferred.len() < MAX_PREFERRED_DIRS || preferred.contains_key(partition) {
            preferred.insert(partition.clone(), Arc::clone(dir));
        }
    }

    /// Takes the preferred directory of a newly assigned partition, if one was set.
    pub(crate) fn take_preferred_dir(&self, partition: &TopicPartition) -> Option<Arc<StorageDir>> {
        self.preferred_dirs.lock().remove(partition)
    }
}

impl Relocation {
    /// Returns the target directory.
    pub(crate) fn target(&self) -> Arc<StorageDir> {
        Arc::clone(&self.target.lock())
    }

    fn retarget(&self, target: &Arc<StorageDir>) {
        *self.target.lock() = Arc::clone(target);
        self.changed.notify_one();
    }

    /// Whether the partition has been stopped, so that its name may soon be another's.
    pub(crate) fn is_aborted(&self) -> bool {
        self.stop.get().is_some()
    }

    /// Waits until the target is set again or the move is aborted. Returns at once if that has
    /// happened since the last call.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Waits until all earlier work on the future replica has ended, and claims its files.
    pub(crate) async fn claim_future(&self) -> FutureClaim {
        Arc::clone(&self.future).lock_owned().await
    }

    /// Makes a new move continue with the future replica that an earlier process has left.
    pub(crate) fn adopt_future(&self, dir: &Arc<StorageDir>, path: PathBuf) {
        let mut future = self.future.try_lock().expect("the mover has not started");
        *future = FutureDir::At(Arc::clone(dir), path);
    }

    /// Why the balancer has started the move; `None` if it is an operator's.
    pub(crate) fn reason(&self) -> Option<MoveReason> {
        *self.reason.lock()
    }

    /// Records progress: the future replica's size and end offset, and the log end offset `end`.
    pub(crate) fn set_progress(&self, bytes: u64, copied: Offset, end: Offset) {
        self.bytes.store(bytes, Ordering::Relaxed);
        self.offset_lag.store((end.0 - copied.0).max(0), Ordering::Relaxed);
    }
}
