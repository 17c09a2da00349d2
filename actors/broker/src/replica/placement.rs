//! Chooses the log directory of a replica.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_metadata::DiskPressure;
use ottla_wire::base::{HashMap, TopicPartition};
use uuid::Uuid;

use crate::partition::Relocations;
use crate::storage::{Storage, StorageDir};

/// What the broker's start showed about log directories that are permanently lost. Their replicas
/// are placed again.
#[derive(Debug, Default)]
pub struct LostDirs {
    /// The ids of directories that were replaced.
    pub ids: BTreeSet<Uuid>,
    /// Whether every configured directory could be opened, so that no other id is an offline one.
    pub has_opened_all: bool,
    /// Whether the broker started without metadata, as after its disks were replaced.
    pub is_fresh_start: bool,
}

impl LostDirs {
    /// Whether the directory `id`, to which the metadata assigns a replica, is permanently lost.
    ///
    /// Startup knows only the local metadata. The cluster may know of later directories: those of a
    /// process that ran after this node's backup was made, or that had taken over its node id.
    pub(crate) fn contains(&self, id: Uuid, storage: &Storage) -> bool {
        let is_absent = self.has_opened_all && !id.is_nil() && storage.dir(id).is_none();
        is_absent || self.ids.contains(&id)
    }
}

/// Whether `dir` has any part of the log of `partition`; `None` if it cannot be read.
pub(super) fn has_log(dir: &StorageDir, partition: &TopicPartition) -> Option<bool> {
    dir.log_dir().has_partition_dir(partition).ok()
}

/// Chooses directories for one batch of replicas. It counts its own choices, because their logs are
/// not open yet.
pub(super) struct Placement<'a> {
    storage: &'a Storage,
    lost: &'a LostDirs,
    relocations: &'a Relocations,
    cordoned: &'a [PathBuf],
    logs: HashMap<Uuid, usize>,
    pressures: HashMap<Uuid, DiskPressure>,
}

impl<'a> Placement<'a> {
    pub(super) fn new(
        storage: &'a Storage,
        relocations: &'a Relocations,
        lost: &'a LostDirs,
        cordoned: &'a [PathBuf],
    ) -> Self {
        let logs = storage.dirs().iter().map(|dir| (dir.id(), dir.log_count())).collect();
        Self { storage, lost, relocations, cordoned, logs, pressures: HashMap::default() }
    }

    /// The directory of `partition`: the one requested by AlterReplicaLogDirs, else the one that
    /// holds its log or held it at startup, else the assigned one, else the one with the fewest
    /// logs (`LogManager.nextLogDirs`) among those with room. `None` if that directory is offline.
    pub(super) fn choose(
        &mut self,
        partition: &TopicPartition,
        assigned: Uuid,
    ) -> Option<Arc<StorageDir>> {
        let has_log = |dir: &StorageDir| has_log(dir, partition);
        let preferred = self.relocations.take_preferred_dir(partition).filter(|dir| {
            // An existing log stays in its directory.
            dir.is_online() && self.storage.dirs().iter().all(|dir| has_log(dir) == Some(false))
        });
        let at_startup = self.storage.dir_at_startup(partition).filter(|dir| dir.is_online());
        // A replica that was removed before this process had registered has left its log behind.
        let holds = |dir: &&Arc<StorageDir>| dir.is_online() && has_log(dir) == Some(true);
        let dirs = Some(self.storage.dirs()).filter(|dirs| dirs.len() > 1);
        let holder = dirs.and_then(|dirs| at_startup.into_iter().chain(dirs).find(holds));
        let found = holder.or(at_startup);
        let dir = match preferred.as_ref().or(found) {
            Some(found) => found,
            None if !assigned.is_nil() && !self.lost.contains(assigned, self.storage) => {
                self.storage.dir(assigned).filter(|dir| dir.is_online())?
            }
            None => {
                let online = self.storage.dirs().iter().filter(|dir| dir.is_online());
                // The replica is already assigned to this broker, so a cordon is only a preference.
                online.min_by_key(|dir| {
                    let is_cordoned = self.cordoned.iter().any(|it| it == dir.log_dir().path());
                    let measure = || dir.pressure(DiskPressure::None);
                    let pressure = *self.pressures.entry(dir.id()).or_insert_with(measure);
                    // An idle disk may have failed unnoticed.
                    let is_unreadable = dirs.is_some() && has_log(dir).is_none();
                    let logs = self.logs.get(&dir.id()).copied().unwrap_or(0);
                    (is_unreadable, is_cordoned, pressure, logs)
                })?
            }
        };
        *self.logs.entry(dir.id()).or_default() += 1;
        Some(Arc::clone(dir))
    }
}

#[cfg(test)]
mod tests {
    use ottla_log::storage::RealDisk;

    use super::*;
    use crate::partition::testing::Rig;

    #[actix::test]
    async fn a_replica_is_placed_where_its_log_was_left_since_startup() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let paths = dirs.each_ref().map(tempfile::TempDir::path);
        let rig = Rig::over(Arc::new(RealDisk), &paths, Default::default());
        let lost = LostDirs::default();
        let mut placement = Placement::new(&rig.storage, rig.partitions.relocations(), &lost, &[]);
        for index in 0..2 {
            std::fs::create_dir(paths[1].join(format!("t-{index}"))).unwrap();
            let chosen = placement.choose(&TopicPartition::new("t", index), Uuid::nil());
            assert_eq!(chosen.unwrap().log_dir().path(), paths[1]);
        }
        assert!(rig.close().await);
    }
}
