//! Tracks the replicas that are moving between this broker's log directories, and their progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use ottla_wire::base::{HashMap, Offset, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::storage::StorageDir;
use crate::throttle::{Side, Throttle};

/// The maximum number of preferred directories remembered for partitions that are not hosted here.
/// Further ones are ignored.
const MOST_WISHES: usize = 100_000;

/// The number of concurrent copies. More would only slow each of them down.
const AT_ONCE: usize = 2;

/// The replicas of this broker that are to move to other log directories.
pub(crate) struct Relocations {
    under_way: Mutex<HashMap<TopicPartition, Arc<Relocation>>>,
    /// The preferred log directories of partitions that are not hosted here yet.
    wishes: Mutex<HashMap<TopicPartition, Arc<StorageDir>>>,
    /// Limits the number of concurrent copies.
    pub(crate) turns: Arc<Semaphore>,
    /// The throttle shared by all copies.
    pub(crate) throttle: Throttle,
}

impl Default for Relocations {
    fn default() -> Self {
        Self {
            under_way: Mutex::default(),
            wishes: Mutex::default(),
            turns: Arc::new(Semaphore::new(AT_ONCE)),
            throttle: Throttle::new(Side::Directories),
        }
    }
}

/// One replica move in progress.
pub(crate) struct Relocation {
    goal: Mutex<Arc<StorageDir>>,
    /// The size of the future replica in bytes.
    bytes: AtomicU64,
    /// The future replica's offset lag.
    missing: AtomicI64,
}

/// A future replica, as DescribeLogDirs reports it.
pub(crate) struct FutureLog {
    pub(crate) partition: TopicPartition,
    pub(crate) dir: Arc<StorageDir>,
    pub(crate) bytes: u64,
    pub(crate) missing: i64,
}

impl Relocations {
    /// Sets a replica's target directory, replacing any earlier target. Returns the move if it is
    /// new, in which case the caller must drive it.
    pub(crate) fn aim(
        &self,
        partition: &TopicPartition,
        goal: &Arc<StorageDir>,
    ) -> Option<Arc<Relocation>> {
        let mut under_way = self.under_way.lock();
        if let Some(relocation) = under_way.get(partition) {
            *relocation.goal.lock() = Arc::clone(goal);
            return None;
        }
        let relocation = Arc::new(Relocation {
            goal: Mutex::new(Arc::clone(goal)),
            bytes: AtomicU64::new(0),
            missing: AtomicI64::new(0),
        });
        under_way.insert(partition.clone(), Arc::clone(&relocation));
        Some(relocation)
    }

    /// Whether a replica is being moved.
    pub(crate) fn is_under_way(&self, partition: &TopicPartition) -> bool {
        self.under_way.lock().contains_key(partition)
    }

    /// Cancels a replica's move, if any, by making its current directory the target.
    pub(crate) fn call_off(&self, partition: &TopicPartition, here: &Arc<StorageDir>) {
        if let Some(relocation) = self.under_way.lock().get(partition) {
            *relocation.goal.lock() = Arc::clone(here);
        }
    }

    /// Ends the move to `target`, successful or not. Returns false if the target has changed in the
    /// meantime.
    pub(crate) fn end(&self, partition: &TopicPartition, goal: &StorageDir) -> bool {
        let mut under_way = self.under_way.lock();
        let is_last = under_way.get(partition).is_none_or(|it| it.goal().id() == goal.id());
        if is_last {
            under_way.remove(partition);
        }
        is_last
    }

    /// Returns the future replicas that are being copied.
    pub(crate) fn list(&self) -> Vec<FutureLog> {
        let under_way = self.under_way.lock();
        let all = under_way.iter().map(|(partition, relocation)| FutureLog {
            partition: partition.clone(),
            dir: relocation.goal(),
            bytes: relocation.bytes.load(Ordering::Relaxed),
            missing: relocation.missing.load(Ordering::Relaxed),
        });
        all.collect()
    }

    /// Records the directory in which to create a partition if it is assigned to this broker.
    pub(crate) fn wish(&self, partition: &TopicPartition, dir: &Arc<StorageDir>) {
        let mut wishes = self.wishes.lock();
        if wishes.len() < MOST_WISHES || wishes.contains_key(partition) {
            wishes.insert(partition.clone(), Arc::clone(dir));
        }
    }

    /// Takes the preferred directory of a newly assigned partition, if one was set.
    pub(crate) fn take_wish(&self, partition: &TopicPartition) -> Option<Arc<StorageDir>> {
        self.wishes.lock().remove(partition)
    }
}

impl Relocation {
    /// Returns the target directory.
    pub(crate) fn goal(&self) -> Arc<StorageDir> {
        Arc::clone(&self.goal.lock())
    }

    /// Records progress: the future replica's size and end offset, and the log end offset `end`.
    pub(crate) fn stands(&self, bytes: u64, copied: Offset, end: Offset) {
        self.bytes.store(bytes, Ordering::Relaxed);
        self.missing.store((end.0 - copied.0).max(0), Ordering::Relaxed);
    }
}
