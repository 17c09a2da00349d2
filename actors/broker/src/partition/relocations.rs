//! Which replicas go to other log directories of this broker, and how far they are.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use ottla_wire::base::{HashMap, Offset, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::storage::StorageDir;
use crate::throttle::{Side, Throttle};

/// So many directories are remembered for partitions that are not here. Whoever makes more wishes
/// than that has the last ones forgotten.
const MOST_WISHES: usize = 100_000;

/// Copies that are made at a time. More would only make each take longer.
const AT_ONCE: usize = 2;

/// The replicas of this broker that are to lie in other log directories.
pub(crate) struct Relocations {
    under_way: Mutex<HashMap<TopicPartition, Arc<Relocation>>>,
    /// Where partitions are to begin that are not here.
    wishes: Mutex<HashMap<TopicPartition, Arc<StorageDir>>>,
    /// Whose turn it is.
    pub(crate) turns: Arc<Semaphore>,
    /// What holds all of them up.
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

/// A replica on its way.
pub(crate) struct Relocation {
    goal: Mutex<Arc<StorageDir>>,
    /// Bytes of its copy.
    bytes: AtomicU64,
    /// Offsets that the copy lacks.
    missing: AtomicI64,
}

/// A copy as DescribeLogDirs shows it.
pub(crate) struct FutureLog {
    pub(crate) partition: TopicPartition,
    pub(crate) dir: Arc<StorageDir>,
    pub(crate) bytes: u64,
    pub(crate) missing: i64,
}

impl Relocations {
    /// Sends a replica to a directory, wherever it was sent before. Returned is one that nobody
    /// sees to yet.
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

    /// Whether a replica is on its way.
    pub(crate) fn is_under_way(&self, partition: &TopicPartition) -> bool {
        self.under_way.lock().contains_key(partition)
    }

    /// Keeps a replica where it is, if it was to go elsewhere.
    pub(crate) fn call_off(&self, partition: &TopicPartition, here: &Arc<StorageDir>) {
        if let Some(relocation) = self.under_way.lock().get(partition) {
            *relocation.goal.lock() = Arc::clone(here);
        }
    }

    /// A replica has come to `goal`, or will not; false if it is to go elsewhere by now.
    pub(crate) fn end(&self, partition: &TopicPartition, goal: &StorageDir) -> bool {
        let mut under_way = self.under_way.lock();
        let is_last = under_way.get(partition).is_none_or(|it| it.goal().id() == goal.id());
        if is_last {
            under_way.remove(partition);
        }
        is_last
    }

    /// The copies that are being made.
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

    /// Should a partition come here, it begins in this directory.
    pub(crate) fn wish(&self, partition: &TopicPartition, dir: &Arc<StorageDir>) {
        let mut wishes = self.wishes.lock();
        if wishes.len() < MOST_WISHES || wishes.contains_key(partition) {
            wishes.insert(partition.clone(), Arc::clone(dir));
        }
    }

    /// Where a partition that comes here is to begin, if somebody has said so.
    pub(crate) fn take_wish(&self, partition: &TopicPartition) -> Option<Arc<StorageDir>> {
        self.wishes.lock().remove(partition)
    }
}

impl Relocation {
    /// Where it is to lie.
    pub(crate) fn goal(&self) -> Arc<StorageDir> {
        Arc::clone(&self.goal.lock())
    }

    /// The copy has so many bytes and ends there, while the log ends at `end`.
    pub(crate) fn stands(&self, bytes: u64, copied: Offset, end: Offset) {
        self.bytes.store(bytes, Ordering::Relaxed);
        self.missing.store((end.0 - copied.0).max(0), Ordering::Relaxed);
    }
}
