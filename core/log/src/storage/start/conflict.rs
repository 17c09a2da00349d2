//! The reasons why a broker refuses to start on its data, each with a one-line remedy.

use std::fmt;
use std::path::PathBuf;

use ottla_wire::base::TopicPartition;
use uuid::Uuid;

use super::FoundLog;
use crate::storage::{MetadataFault, StorageError, base64_uuid};

/// The maximum number of partition names listed in one message.
const NAMED: usize = 3;

/// An inconsistency between settings, log directories and metadata that prevents startup. Nothing
/// was changed.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum StartupConflict {
    /// Two entries of `log.dirs` are the same directory.
    Twice {
        /// The first entry.
        first: PathBuf,
        /// The second entry.
        second: PathBuf,
    },
    /// One directory is a copy of another.
    Copy {
        /// The first directory.
        first: PathBuf,
        /// The second directory, which has the same `directory.id`.
        second: PathBuf,
    },
    /// The directories belong to different nodes or clusters.
    Owners {
        /// One directory, with its node id and cluster id.
        first: (PathBuf, (i32, String)),
        /// A directory with a different owner.
        second: (PathBuf, (i32, String)),
    },
    /// The directories belong to another node.
    OtherNode {
        /// One of the directories.
        dir: PathBuf,
        /// The node id stored in the directory.
        found: i32,
        /// The configured `node.id`.
        asked: i32,
    },
    /// Several directories have a metadata log.
    TwoMetadata {
        /// Each such directory, with the number of topics in its metadata log.
        found: Vec<(PathBuf, usize)>,
    },
    /// `metadata.log.dir` has no metadata log, and another directory has one.
    MetadataElsewhere {
        /// `metadata.log.dir`.
        named: PathBuf,
        /// The directory that contains the metadata log.
        found: PathBuf,
    },
    /// A new log directory is the parent or a direct child of a directory with data, which suggests
    /// a volume mounted one level too high or too low.
    Level {
        /// The new directory.
        dir: PathBuf,
        /// The directory with data.
        found: PathBuf,
    },
    /// A new directory is on a configured file system that is not mounted yet.
    Unmounted {
        /// The new directory.
        dir: PathBuf,
        /// The mount point.
        mount: PathBuf,
    },
    /// The metadata log is unusable.
    Metadata(MetadataFault),
    /// The directory that may hold the metadata cannot be used.
    Unusable {
        /// The unusable directory.
        dir: PathBuf,
        /// The operating system's error.
        why: String,
    },
    /// Logs whose topics the metadata does not know.
    Unknown {
        /// The unknown logs.
        logs: Vec<FoundLog>,
        /// The directory of the metadata log; `None` if there is none.
        metadata: Option<PathBuf>,
    },
    /// Logs that cannot be imported because other topics have their names.
    Namesakes {
        /// The conflicting logs.
        logs: Vec<FoundLog>,
    },
    /// A partition exists in two directories.
    Twofold {
        /// The duplicated partition.
        partition: TopicPartition,
        /// The first directory.
        first: PathBuf,
        /// The second directory.
        second: PathBuf,
        /// The directory that the metadata assigns the partition to.
        current: Option<PathBuf>,
    },
    /// Partitions whose logs are missing.
    Missing {
        /// The missing partitions.
        partitions: Vec<TopicPartition>,
        /// The expected location of their logs.
        place: ExpectedLocation,
    },
    /// The directories are a Kafka broker's, whose cluster cannot be taken over from ZooKeeper.
    Takeover {
        /// The reason and its remedy.
        reason: String,
    },
    /// Kafka's metadata log assigns partitions to other brokers, which an import cannot preserve.
    KafkaCluster {
        /// Those partitions.
        partitions: Vec<TopicPartition>,
    },
    /// Logs were to be imported into a new cluster, whose other nodes may have more of them.
    ImportWithPeers,
    /// A restore has begun in a directory, and has not finished.
    UnfinishedRestore {
        /// The directory.
        dir: PathBuf,
    },
    /// A directory that is to be restored is not empty.
    RestoreIntoUsed {
        /// The directory.
        dir: PathBuf,
        /// Whether a broker has used it, and it does not just hold other files.
        has_data: bool,
    },
}

/// The expected location of missing partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedLocation {
    /// In this directory, which exists.
    Inside(PathBuf),
    /// In this directory, which is no longer in `log.dirs`.
    LeftOut(PathBuf),
    /// In this directory, which does not exist.
    Gone(PathBuf),
    /// In a file system that is not mounted.
    NotMounted {
        /// The directory, which is empty.
        dir: PathBuf,
        /// The previous mount point.
        mount: PathBuf,
    },
    /// In a directory that another mounted file system hides.
    Covered {
        /// The directory, which looks empty.
        dir: PathBuf,
        /// The mount point of the hiding file system.
        mount: PathBuf,
    },
    /// In a directory known only by its `directory.id`.
    Unnamed(Uuid),
}

impl From<StartupConflict> for StorageError {
    fn from(refusal: StartupConflict) -> Self {
        Self::Refused(Box::new(refusal))
    }
}

/// Formats a partition count with the first few names: `4 partitions (a-0, a-1, b-0, …)`.
pub fn summarize_partitions<'a>(
    partitions: impl ExactSizeIterator<Item = &'a TopicPartition>,
) -> String {
    let count = partitions.len();
    let first: Vec<String> = partitions.take(NAMED).map(ToString::to_string).collect();
    let more = if count > NAMED { ", …" } else { "" };
    let word = if count == 1 { "partition" } else { "partitions" };
    format!("{count} {word} ({}{more})", first.join(", "))
}

impl fmt::Display for StartupConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Twice { first, second } => write!(
                f,
                "log.dirs lists one directory twice, as {} and as {}: remove one",
                first.display(),
                second.display()
            ),
            Self::Copy { first, second } => write!(
                f,
                "{} and {} have the same directory.id, so one is a copy of the other: remove it \
                 from log.dirs",
                first.display(),
                second.display()
            ),
            Self::Owners { first, second } => owners(f, first, second),
            Self::OtherNode { dir, found, asked } => write!(
                f,
                "{} belongs to node {found}, but node.id is {asked}: start with --override \
                 node.id={found}, or set log.dirs to another directory",
                dir.display()
            ),
            Self::TwoMetadata { found } => two_metadata(f, found),
            Self::MetadataElsewhere { named, found } => write!(
                f,
                "metadata.log.dir is {}, but the metadata log is in {}: set metadata.log.dir to \
                 that, or move __cluster_metadata-0 from there",
                named.display(),
                found.display()
            ),
            Self::Level { dir, found } => write!(
                f,
                "{} is new, but {} holds data: was a volume mounted a level too high or too \
                 low? Put {} in log.dirs, or use a new directory elsewhere to start empty",
                dir.display(),
                found.display(),
                found.display()
            ),
            Self::Unmounted { dir, mount } => write!(
                f,
                "{} is new, but nothing is mounted at {}, which /etc/fstab lists: mount it, or \
                 use a directory elsewhere",
                dir.display(),
                mount.display()
            ),
            Self::Metadata(fault) => metadata_fault(f, fault),
            Self::Unusable { dir, why } => write!(
                f,
                "the metadata log may be in {}, which cannot be used ({why}): fix that, or \
                 remove the directory from log.dirs",
                dir.display()
            ),
            Self::Unknown { logs, metadata } => unknown(f, logs, metadata.as_ref()),
            Self::Namesakes { logs } => write!(
                f,
                "cannot import {}: other topics have the same names. Move these logs out of \
                 log.dirs, or start once with --override ottla.unknown.logs=quarantine to rename \
                 them",
                summarize_partitions(logs.iter().map(|log| &log.partition))
            ),
            Self::Twofold { partition, first, second, current } => {
                let (first, second) = (first.display(), second.display());
                write!(f, "partition {partition} exists in both {first} and {second}")?;
                if let Some(current) = current {
                    write!(f, "; the metadata assigns it to {}", current.display())?;
                }
                f.write_str(": move the other one out of log.dirs")
            }
            Self::Missing { partitions, place: location } => missing(f, partitions, location),
            Self::UnfinishedRestore { dir } => write!(
                f,
                "the restore of {} has not finished: if it was interrupted, run `ottla restore` \
                 again",
                dir.display()
            ),
            Self::RestoreIntoUsed { dir, .. } => write!(
                f,
                "{} is not empty, and a restore overwrites nothing: move it aside, or choose \
                 another directory",
                dir.display()
            ),
            Self::Takeover { reason } => write!(f, "cannot take over from Kafka: {reason}"),
            Self::KafkaCluster { partitions } => write!(
                f,
                "cannot import a node of a Kafka cluster: other brokers have replicas of {}, \
                 whose records would be lost. Start Kafka again, and copy it with `ottla mirror \
                 create`, or reassign all partitions to one broker and import that one",
                summarize_partitions(partitions.iter())
            ),
            Self::ImportWithPeers => f.write_str(
                "cannot import logs into a new cluster of several nodes: the records on the other \
                 nodes would be lost. Start the nodes that still have the metadata first; if none \
                 has it, import each node's logs as a single broker, without controller.quorum \
                 settings",
            ),
        }
    }
}

type Owned = (PathBuf, (i32, String));

fn owners(f: &mut fmt::Formatter<'_>, first: &Owned, second: &Owned) -> fmt::Result {
    let (one, (node, cluster)) = first;
    let (other, (its_node, its_cluster)) = second;
    write!(
        f,
        "{} belongs to node {node} of cluster {cluster}, but {} to node {its_node} of cluster \
         {its_cluster}: remove one from log.dirs; a separate broker can serve it",
        one.display(),
        other.display()
    )
}

fn two_metadata(f: &mut fmt::Formatter<'_>, found: &[(PathBuf, usize)]) -> fmt::Result {
    let each = |(dir, topics): &(PathBuf, usize)| format!("{} ({topics} topics)", dir.display());
    let found: Vec<String> = found.iter().map(each).collect();
    write!(
        f,
        "there is a metadata log in {}: set metadata.log.dir to the one to use",
        found.join(" and in ")
    )
}

fn metadata_fault(f: &mut fmt::Formatter<'_>, fault: &MetadataFault) -> fmt::Result {
    write!(f, "{fault}")?;
    f.write_str(match fault {
        MetadataFault::Foreign { .. } => {
            ": start once with --override ottla.unknown.logs=import to import its topics, \
             settings and ACLs, or leave the directory to Kafka"
        }
        _ => {
            ": restore __cluster_metadata-0 from a backup, or start once with --override \
             ottla.unknown.logs=import to recreate its topics from its readable entries and \
             from their own logs"
        }
    })
}

fn missing(
    f: &mut fmt::Formatter<'_>,
    partitions: &[TopicPartition],
    location: &ExpectedLocation,
) -> fmt::Result {
    location.write(f, &summarize_partitions(partitions.iter()))?;
    f.write_str(
        "; or start once with --override ottla.missing.logs=recreate to recreate them empty",
    )
}

fn unknown(
    f: &mut fmt::Formatter<'_>,
    logs: &[FoundLog],
    metadata: Option<&PathBuf>,
) -> fmt::Result {
    let mut dirs: Vec<String> = logs.iter().map(|log| log.dir.display().to_string()).collect();
    dirs.dedup();
    let (logs, dirs) =
        (summarize_partitions(logs.iter().map(|log| &log.partition)), dirs.join(" and "));
    match metadata {
        Some(dir) => {
            let dir = dir.display();
            write!(f, "the metadata in {dir} does not know the topics of {logs} in {dirs}")
        }
        None => write!(f, "there is no metadata log that knows the topics of {logs} in {dirs}"),
    }?;
    f.write_str(
        ": add the directory with their __cluster_metadata-0 to log.dirs, or start once with \
         --override ottla.unknown.logs=import to import them as topics of this broker alone, or \
         =quarantine to rename them and start without them",
    )
}

impl ExpectedLocation {
    fn write(&self, f: &mut fmt::Formatter<'_>, logs: &str) -> fmt::Result {
        match self {
            Self::Inside(dir) => {
                write!(f, "{} is missing {logs}: restore their directories", dir.display())
            }
            Self::LeftOut(dir) => {
                let dir = dir.display();
                write!(f, "log.dirs does not list {dir}, which holds {logs}: add it")
            }
            Self::Gone(dir) => write!(
                f,
                "{}, which held {logs}, does not exist: restore it, or create it as an empty \
                 directory if its disk was replaced",
                dir.display()
            ),
            Self::NotMounted { dir, mount } => write!(
                f,
                "nothing is mounted at {}, so {} lacks {logs}: mount it",
                mount.display(),
                dir.display()
            ),
            Self::Covered { dir, mount } => write!(
                f,
                "{} lacks {logs}, hidden by the file system now mounted at {}: unmount that, or \
                 copy them there",
                dir.display(),
                mount.display()
            ),
            Self::Unnamed(id) => write!(
                f,
                "log.dirs does not list the directory with directory.id={}, which holds {logs}: \
                 add it",
                base64_uuid(*id)
            ),
        }
    }
}
