//! Startup checks, before anything is opened, that the log directories and the metadata are
//! consistent.
//!
//! [`inspect`] only reads. [`decide`] turns its findings into a plan or a reason not to start.
//! Startup never hides, renames or empties data that was in use merely because the metadata lacks a
//! log that is on disk, or the other way round. The order of `log.dirs` is irrelevant.
//!
//! Once the broker has registered, a [`Reconciler`] compares the directories with the cluster's
//! current metadata.

mod conflict;
mod decide;
mod duplicates;
mod inspect;
mod locations;
mod lost;
mod reconcile;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

pub use conflict::{ExpectedLocation, StartupConflict, summarize_partitions};
pub(crate) use decide::choose_metadata_dir;
pub use decide::decide;
pub use inspect::{inspect, inspect_in_use};
pub(crate) use locations::read_dir_locations;
pub use locations::{DirLocation, write_dir_locations};
use ottla_wire::base::{LeaderEpoch, Offset, ProducerId, TopicId, TopicPartition};
pub use reconcile::{Disposition, Reconciler, deleted_topics, unused_logs};
use uuid::Uuid;

use super::{DirOrigin, MetaProperties, MetadataScan};

/// What to do with logs whose topics the metadata does not know (`ottla.unknown.logs`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnknownLogsPolicy {
    /// Do not start.
    #[default]
    Refuse,
    /// Import them as topics, with all their records.
    TakeIn,
    /// Rename their directories and start without them.
    SetAside,
}

impl UnknownLogsPolicy {
    /// The policy that a value of `ottla.unknown.logs` stands for.
    #[must_use]
    pub fn from_name(name: &str) -> Self {
        match name {
            "import" | "take-in" => Self::TakeIn,
            "quarantine" | "set-aside" => Self::SetAside,
            _ => Self::Refuse,
        }
    }
}

/// What to do with partitions whose logs are missing (`ottla.missing.logs`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MissingLogsPolicy {
    /// Do not start.
    #[default]
    Refuse,
    /// Recreate them empty.
    MakeAnew,
}

/// The settings that govern the startup checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StartupSettings {
    /// `node.id`.
    pub node_id: i32,
    /// `log.dirs`.
    pub log_dirs: Vec<PathBuf>,
    /// `metadata.log.dir`, if set.
    pub metadata_dir: Option<PathBuf>,
    /// `ottla.unknown.logs`.
    pub unknown: UnknownLogsPolicy,
    /// `ottla.missing.logs`.
    pub missing: MissingLogsPolicy,
    /// Whether the logs are Kafka's, and were checked against its topics in ZooKeeper.
    pub is_takeover: bool,
    /// Whether the settings name other nodes.
    pub has_peers: bool,
    /// Whether the node has no metadata, and has found no running cluster to get it from.
    pub forms_cluster: bool,
    /// Whether the node is copying its metadata log from the cluster, or is about to because its
    /// own is corrupt. What it has so far may be older than its logs.
    pub copies_metadata: bool,
}

/// The state in which an entry of `log.dirs` was found.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DirInventory {
    /// The path as configured.
    pub path: PathBuf,
    /// The canonical path, if it can be resolved.
    pub real: PathBuf,
    /// The mount point of the directory's file system.
    pub mounted_at: Option<PathBuf>,
    /// Whether the directory exists.
    pub exists: bool,
    /// Why the directory is unusable, if it is.
    pub unusable: Option<String>,
    /// The directory's `meta.properties`, if present.
    pub meta: Option<MetaProperties>,
    /// Which program last used the directory.
    pub origin: DirOrigin,
    /// Whether the last shutdown was clean.
    pub was_closed: bool,
    /// Whether the directory contains a metadata log.
    pub has_metadata: bool,
    /// The partitions in the directory, with their topic ids.
    pub partitions: BTreeMap<TopicPartition, Option<TopicId>>,
    /// The former replicas of which a power loss has left neither a segment nor a topic id. They
    /// are not in `partitions`.
    pub remnants: Vec<TopicPartition>,
    /// The recovery points in the directory's checkpoint.
    pub checkpointed: BTreeMap<TopicPartition, Offset>,
    /// The topics that those recovery points belong to, as far as they are recorded.
    pub checkpointed_topics: BTreeMap<TopicPartition, TopicId>,
    /// An existing log directory one level above or below, if this one is new.
    pub nearby_log_dir: Option<PathBuf>,
    /// The mount point of a not yet mounted file system that would contain the directory, if it is
    /// new.
    pub awaits_mount: Option<PathBuf>,
}

impl DirInventory {
    /// Whether the directory has never been used.
    #[must_use]
    pub(crate) fn is_new(&self) -> bool {
        self.unusable.is_none()
            && self.meta.is_none()
            && self.partitions.is_empty()
            && !self.has_metadata
    }

    fn id(&self) -> Option<Uuid> {
        self.meta.as_ref().map(|meta| meta.directory_id).filter(|id| !id.is_nil())
    }
}

/// A partition's log that belongs to no known topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundLog {
    /// The entry of `log.dirs` that contains the log.
    pub dir: PathBuf,
    /// The partition, according to the directory name.
    pub partition: TopicPartition,
    /// The topic id, if the log records one.
    pub topic_id: Option<TopicId>,
}

/// State read from the files of a log that is being imported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ImportHints {
    /// The log's last leader epoch.
    pub epoch: LeaderEpoch,
    /// The highest known producer id that wrote to the log.
    pub producer_id: Option<ProducerId>,
}

/// The actions to take at startup.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The directory of the metadata log.
    pub metadata_dir: PathBuf,
    /// The cluster that the directories belong to; `None` if all are new.
    pub cluster_id: Option<String>,
    /// Whether to quarantine the metadata log and rebuild it from its readable entries.
    pub renew_metadata: bool,
    /// Whether to quarantine the metadata log and copy the cluster's instead.
    pub discard_metadata: bool,
    /// Logs to import as topics.
    pub import: Vec<FoundLog>,
    /// Logs of deleted topics, which are renamed.
    pub deleted_logs: Vec<FoundLog>,
    /// Logs of unknown topics that the operator has chosen to abandon, which are renamed too.
    pub abandon: Vec<FoundLog>,
    /// Logs that were replaced while their directory was offline, which are renamed too.
    pub replaced: Vec<FoundLog>,
    /// The ids of permanently lost log directories, whose partitions are recreated in other
    /// directories.
    pub lost_dirs: BTreeSet<Uuid>,
    /// Partitions to recreate empty.
    pub recreate: Vec<TopicPartition>,
}

impl Plan {
    /// The logs that are renamed to `-stray`.
    pub fn quarantined(&self) -> impl Iterator<Item = &FoundLog> {
        self.deleted_logs.iter().chain(&self.abandon).chain(&self.replaced)
    }

    /// The logs that the plan does not rename, each with its log directory.
    fn remaining_logs<'a>(&self, seen: &'a Inventory) -> Vec<(&'a Path, &'a TopicPartition)> {
        let renamed = self.quarantined();
        let renamed: BTreeSet<_> = renamed.map(|log| (log.dir.as_path(), &log.partition)).collect();
        let mut logs = Vec::new();
        for dir in &seen.dirs {
            let all = dir.partitions.keys().map(|partition| (dir.path.as_path(), partition));
            logs.extend(all.filter(|log| !renamed.contains(log)));
        }
        logs
    }
}

/// Everything that the startup inspection found.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    /// The log directories, in the order of `log.dirs`.
    pub dirs: Vec<DirInventory>,
    /// The directory that holds, or will hold, the metadata log.
    pub metadata_dir: PathBuf,
    /// The contents of the metadata log, if there is one.
    pub metadata: Option<MetadataScan>,
    /// Whether the metadata log has a snapshot, which may hide the deletion of a topic.
    pub has_snapshot: bool,
    /// The locations of the log directories at the last start.
    pub dir_locations: Vec<DirLocation>,
}
