//! Before anything is opened: do the log directories and the metadata belong together?
//!
//! [`look`] reads, and changes nothing. [`decide`] takes what was seen and says how to go on, or
//! why not to: a start never hides, renames or empties data that was in use because one side knows
//! less than the other. The order of `log.dirs` means nothing.

mod decide;
mod look;
mod lost;
mod notes;
mod refusal;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

pub use decide::{decide, home};
pub use look::{look, look_at_metadata};
pub use notes::{Note, read_notes, write_notes};
use ottla_wire::base::{LeaderEpoch, Offset, ProducerId, TopicId, TopicPartition};
pub use refusal::{StartRefusal, Where, named};
use uuid::Uuid;

use super::{MetaProperties, MetadataSeen};

/// What to do with logs whose topics the metadata does not know (`ottla.unknown.logs`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Unknown {
    /// Do not start.
    #[default]
    Refuse,
    /// Make topics of them, with all their records.
    TakeIn,
    /// Rename their directories and start without them.
    SetAside,
}

/// What to do with partitions whose logs are not there any more (`ottla.missing.logs`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Missing {
    /// Do not start.
    #[default]
    Refuse,
    /// Begin them anew, empty.
    MakeAnew,
}

/// What the settings say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Asked {
    /// `node.id`.
    pub node_id: i32,
    /// `log.dirs`.
    pub log_dirs: Vec<PathBuf>,
    /// `metadata.log.dir`, if it was given.
    pub metadata_dir: Option<PathBuf>,
    /// `ottla.unknown.logs`.
    pub unknown: Unknown,
    /// `ottla.missing.logs`.
    pub missing: Missing,
}

/// An entry of `log.dirs` as it was found.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DirSeen {
    /// As it is named.
    pub path: PathBuf,
    /// The same without links, if the system says.
    pub real: PathBuf,
    /// Where the file system is mounted that it lies in.
    pub mounted_at: Option<PathBuf>,
    /// Whether there is such a directory.
    pub exists: bool,
    /// Why it cannot be used, if it cannot.
    pub unusable: Option<String>,
    /// Whose it is.
    pub meta: Option<MetaProperties>,
    /// Whether it was closed in order the last time.
    pub was_closed: bool,
    /// Whether a metadata log lies in it.
    pub has_metadata: bool,
    /// The partitions whose directories lie in it.
    pub partitions: BTreeMap<TopicPartition, Option<TopicId>>,
    /// The logs that its checkpoints name, and up to where they were on disk.
    pub checkpointed: BTreeMap<TopicPartition, Offset>,
    /// A log directory one level above or below, if this one is new.
    pub beside: Option<PathBuf>,
    /// Where a file system is still to be mounted that it would lie in, if it is new.
    pub awaits_mount: Option<PathBuf>,
}

impl DirSeen {
    /// Whether nothing was ever kept in it.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.unusable.is_none()
            && self.meta.is_none()
            && self.partitions.is_empty()
            && !self.has_metadata
    }

    fn id(&self) -> Option<Uuid> {
        self.meta.as_ref().map(|meta| meta.directory_id).filter(|id| !id.is_nil())
    }
}

/// A partition's log that no topic claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundLog {
    /// The directory of `log.dirs` it lies in.
    pub dir: PathBuf,
    /// Which partition it was.
    pub partition: TopicPartition,
    /// Its topic's id, if it says.
    pub topic_id: Option<TopicId>,
}

/// What its own files say of a log that is taken in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traces {
    /// The last leader epoch in it.
    pub epoch: LeaderEpoch,
    /// The highest id of a producer that wrote to it, as far as it is known.
    pub producer_id: Option<ProducerId>,
}

/// How to go on.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The directory of the metadata log.
    pub metadata_dir: PathBuf,
    /// The cluster that the directories belong to; `None` if all are new.
    pub cluster_id: Option<String>,
    /// Whether the metadata log is to be put aside and begun anew with what could be read of it.
    pub renew_metadata: bool,
    /// Logs that become topics.
    pub take_in: Vec<FoundLog>,
    /// Logs of topics that were deleted: they are renamed.
    pub set_aside: Vec<FoundLog>,
    /// Logs that no topic claims and that the operator gives up: they are renamed, too.
    pub give_up: Vec<FoundLog>,
    /// Ids of log directories that are gone for good: their partitions begin anew in others.
    pub gone: BTreeSet<Uuid>,
    /// Partitions that begin anew, empty.
    pub anew: Vec<TopicPartition>,
}

/// Everything that was seen.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// The log directories, in the order of `log.dirs`.
    pub dirs: Vec<DirSeen>,
    /// The directory in which the metadata log lies, or will.
    pub home: PathBuf,
    /// What the metadata log says, if there is one.
    pub metadata: Option<MetadataSeen>,
    /// Where log directories lay at the last start.
    pub notes: Vec<Note>,
}
