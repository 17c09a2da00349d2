//! Chooses the log directory of a replica.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_wire::base::{HashMap, TopicPartition};
use uuid::Uuid;

use crate::partition::Relocations;
use crate::storage::{Storage, StorageDir};

/// The log directories that the broker found permanently lost when it started. Their replicas are
/// placed again.
#[derive(Debug, Default)]
pub struct LostDirs {
    /// The ids of directories that were replaced.
    pub ids: BTreeSet<Uuid>,
    /// The broker started without metadata: every directory that the cluster knows for it, and
    /// that is not present, is lost too.
    pub all_others: bool,
}

/// Chooses directories for one batch of replicas. It counts its own choices, because their logs are
/// not open yet.
pub(super) struct Placement<'a> {
    storage: &'a Storage,
    lost: &'a LostDirs,
    relocations: &'a Relocations,
    logs: HashMap<Uuid, usize>,
}

impl<'a> Placement<'a> {
    pub(super) fn new(
        storage: &'a Storage,
        relocations: &'a Relocations,
        lost: &'a LostDirs,
    ) -> Self {
        let logs = storage.dirs().iter().map(|dir| (dir.id(), dir.log_count())).collect();
        Self { storage, lost, relocations, logs }
    }

    /// Whether a directory is permanently lost.
    fn is_lost(&self, id: Uuid) -> bool {
        let is_lost = self.lost.all_others && !id.is_nil() && self.storage.dir(id).is_none();
        is_lost || self.lost.ids.contains(&id)
    }

    /// The directory of `partition`: the one requested by AlterReplicaLogDirs, else the one that
    /// held it at startup, else the assigned one, else the one with the fewest logs
    /// (`LogManager.nextLogDirs`). `None` if that directory is offline.
    pub(super) fn choose(
        &mut self,
        partition: &TopicPartition,
        assigned: Uuid,
    ) -> Option<Arc<StorageDir>> {
        let preferred = self.relocations.take_preferred_dir(partition).filter(|dir| {
            // An existing log stays in its directory.
            let has = |dir: &Arc<StorageDir>| dir.log_dir().has_partition_dir(partition);
            dir.is_online() && self.storage.dirs().iter().all(|dir| matches!(has(dir), Ok(false)))
        });
        let found = self.storage.dir_at_startup(partition).filter(|dir| dir.is_online());
        let dir = match preferred.as_ref().or(found) {
            Some(found) => found,
            None if !assigned.is_nil() && !self.is_lost(assigned) => {
                self.storage.dir(assigned).filter(|dir| dir.is_online())?
            }
            None => {
                let online = self.storage.dirs().iter().filter(|dir| dir.is_online());
                online.min_by_key(|dir| self.logs.get(&dir.id()).copied().unwrap_or(0))?
            }
        };
        *self.logs.entry(dir.id()).or_default() += 1;
        Some(Arc::clone(dir))
    }
}
