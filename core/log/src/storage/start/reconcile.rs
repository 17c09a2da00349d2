//! Reconciles the log directories with the cluster's current metadata.
//!
//! A broker that was down, or that caught up from a snapshot, has not seen every deletion and
//! reassignment. A log is deleted only on proof that it is obsolete. A topic that is merely absent
//! from the metadata is no proof, because metadata can be lost or restored from a backup, so such a
//! log is quarantined as `-stray` and never removed automatically.

use std::collections::BTreeSet;
use std::path::Path;

use ottla_metadata::MetadataImage;
use ottla_wire::base::{BrokerId, LeaderEpoch, TopicId, TopicPartition};

use super::inspect::inspect_metadata;
use super::{FoundLog, UnknownLogsPolicy};
use crate::storage::dir::has_segments;
use crate::storage::names::{self, DirKind};
use crate::storage::{Disk, LogDir, StorageError, read_partition_metadata, read_topic_id_mark};

/// What to do with a log that no running replica uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposition {
    /// It belongs to a replica of this broker, or is about to be imported.
    Keep,
    /// Its topic was deleted, or its replica was reassigned and another broker leads.
    Delete,
    /// It has no place in the metadata, but may be the last copy of its records.
    Quarantine,
}

/// The facts by which unused logs are judged.
pub struct Reconciler<'a> {
    /// This broker.
    pub broker: BrokerId,
    /// An image that holds this process's registration, and so is at least as new as any log.
    pub image: &'a MetadataImage,
    /// The result of [`deleted_topics`].
    pub deleted: &'a BTreeSet<TopicId>,
    /// `ottla.unknown.logs`.
    pub unknown: UnknownLogsPolicy,
}

impl Reconciler<'_> {
    /// Whether the topic with this id is known to have been deleted.
    #[must_use]
    pub fn is_deleted(&self, id: TopicId) -> bool {
        self.deleted.contains(&id) && self.image.topic_by_id(id).is_none()
    }

    /// Judges a log whose last leader epoch is `last_epoch`.
    #[must_use]
    pub fn judge(&self, log: &FoundLog, last_epoch: LeaderEpoch) -> Disposition {
        let FoundLog { partition, topic_id, .. } = log;
        // A log of Kafka or of an earlier release may have no topic id, and is matched by name.
        let topic = self.image.topic(&partition.topic);
        let is_same_topic = topic.is_some_and(|topic| topic_id.is_none_or(|id| id == topic.id));
        let known = self.image.partition(&partition.topic, partition.partition);
        match known.filter(|_| is_same_topic) {
            Some(known) if known.replicas.contains(&self.broker) => Disposition::Keep,
            // The other replica may be an empty one from another node's import. This node's own
            // import quarantines the log.
            Some(_) if topic_id.is_some() && self.unknown == UnknownLogsPolicy::TakeIn => {
                Disposition::Keep
            }
            // A log that is newer than the metadata shows that the metadata has been rolled back.
            Some(known)
                if topic_id.is_some() && known.has_leader() && last_epoch <= known.leader_epoch =>
            {
                Disposition::Delete
            }
            Some(_) => Disposition::Quarantine,
            None if topic_id.is_some_and(|id| self.is_deleted(id)) => Disposition::Delete,
            None if self.unknown == UnknownLogsPolicy::TakeIn => Disposition::Keep,
            None => Disposition::Quarantine,
        }
    }
}

/// Lists the logs in `dir` for which `is_in_use` is false. Blocks.
///
/// # Errors
/// Fails if the directory or a topic id in it cannot be read.
pub fn unused_logs(
    dir: &LogDir,
    is_in_use: impl Fn(&TopicPartition) -> bool,
) -> Result<Vec<FoundLog>, StorageError> {
    let (disk, path) = (&*dir.env().disk, dir.path());
    let entries = disk.list(path).map_err(|error| StorageError::io("list", path, error))?;
    let mut logs = Vec::new();
    for entry in entries.iter().filter(|entry| entry.is_dir) {
        let DirKind::Partition(partition) = names::classify_dir(&entry.name) else { continue };
        if is_in_use(&partition) || partition.dir_name() != entry.name {
            continue;
        }
        let home = path.join(&entry.name);
        let topic_id =
            read_partition_metadata(disk, &home)?.or_else(|| read_topic_id_mark(disk, &home));
        // Other directories can be named like a partition, such as `backup-2024`.
        if topic_id.is_some() || has_segments(disk, &home).unwrap_or(false) {
            logs.push(FoundLog { dir: path.to_owned(), partition, topic_id });
        }
    }
    logs.sort_unstable_by(|a, b| a.partition.cmp(&b.partition));
    Ok(logs)
}

/// The topics whose deletion is still in the metadata log in `metadata_dir`; a snapshot keeps no
/// trace of them. Empty if the log cannot be read, which only withholds proof. Blocks.
#[must_use]
pub fn deleted_topics(disk: &dyn Disk, metadata_dir: &Path) -> BTreeSet<TopicId> {
    let scan = inspect_metadata(disk, metadata_dir, false).ok().flatten();
    scan.map(|scan| scan.deleted.into_iter().collect()).unwrap_or_default()
}
