//! Log directories on a file system that ignores case, as those of macOS and Windows do.
//!
//! There `orders-0` and `Orders-0` are one directory. It belongs to the partition that had it
//! first, and does not exist for the other, which can therefore neither open nor remove that log.

use std::path::Path;

use ottla_wire::base::{HashMap, TopicPartition};
use parking_lot::Mutex;

use super::LogDir;
use crate::storage::error::exists;
use crate::storage::{Disk, StorageError};

/// The owner of each partition directory, by its name in lower case; `None` if case matters.
#[derive(Debug)]
pub(super) struct NameOwners(Option<Mutex<HashMap<String, TopicPartition>>>);

fn folded(partition: &TopicPartition) -> String {
    partition.dir_name().to_ascii_lowercase()
}

impl NameOwners {
    /// Probes a log directory that has its `meta.properties` and these `partitions`.
    pub(super) fn probe(
        disk: &dyn Disk,
        dir: &Path,
        partitions: &[TopicPartition],
    ) -> Result<Self, StorageError> {
        let owners = || Mutex::new(partitions.iter().map(|it| (folded(it), it.clone())).collect());
        Ok(Self(exists(disk, &dir.join("META.properties"))?.then(owners)))
    }

    /// Whether the directory name of `partition` belongs to another topic.
    pub(super) fn is_taken(&self, partition: &TopicPartition) -> bool {
        let Some(owners) = &self.0 else { return false };
        owners.lock().get(&folded(partition)).is_some_and(|owner| owner != partition)
    }

    pub(super) fn release(&self, partition: &TopicPartition) {
        if let Some(owners) = &self.0 {
            owners.lock().remove(&folded(partition));
        }
    }
}

impl LogDir {
    /// Whether names that differ only in case are the same file here.
    #[must_use]
    pub fn ignores_case(&self) -> bool {
        self.name_owners.0.is_some()
    }

    /// Reserves the name of a partition's directory, before that is created, opened or renamed.
    ///
    /// # Errors
    /// Another topic's log has that name, in another case.
    pub fn claim_name(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        let Some(owners) = &self.name_owners.0 else { return Ok(()) };
        let mut owners = owners.lock();
        let owner = owners.entry(folded(partition)).or_insert_with(|| partition.clone());
        if owner == partition {
            return Ok(());
        }
        Err(StorageError::NameTaken { by: self.partition_dir(owner) })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use ottla_wire::base::Tick;
    use uuid::Uuid;

    use super::*;
    use crate::storage::{Owner, RealDisk};

    #[test]
    fn a_name_in_another_case_neither_finds_nor_removes_a_log() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path();
        let owner = Owner { node_id: 1, cluster_id: "cluster".into() };
        let id = Uuid::from_u128(1_000);
        let now = Tick::at(0);
        LogDir::format(&RealDisk, path, &owner, id, 0).unwrap();
        // Where case matters, this file misleads the probe.
        fs::File::options().create(true).append(true).open(path.join("META.properties")).unwrap();
        fs::create_dir(path.join("orders-0")).unwrap();
        let dir = LogDir::open(Arc::new(RealDisk), path, &owner, id, now).unwrap();
        fs::create_dir_all(path.join("Orders-0")).unwrap();

        let [first, twin] = ["orders", "Orders"].map(|topic| TopicPartition::new(topic, 0));
        assert!(!dir.has_partition_dir(&twin).unwrap());
        assert!(dir.claim_name(&twin).is_err() && dir.mark_stray(&twin, id).is_err());
        assert!(dir.delete_unopened(&twin, 0, id, now).is_err());
        dir.delete_unopened(&first, 0, id, now).unwrap();
        dir.claim_name(&twin).unwrap();
    }
}
