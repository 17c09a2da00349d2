//! Why a broker does not start on what it finds, and what to do: one line each.

use std::fmt;
use std::path::PathBuf;

use ottla_wire::base::TopicPartition;
use uuid::Uuid;

use super::FoundLog;
use crate::storage::{MetadataFault, StorageError, base64_uuid};

/// Names of partitions that one line holds.
const NAMED: usize = 3;

/// Two sides of the data disagree. Nothing was changed.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum StartRefusal {
    /// Two entries of `log.dirs` are one directory.
    Twice {
        /// The first entry.
        first: PathBuf,
        /// The other one.
        second: PathBuf,
    },
    /// One directory is a copy of another.
    Copy {
        /// One of them.
        first: PathBuf,
        /// The other one.
        second: PathBuf,
    },
    /// Directories of two nodes or two clusters.
    Owners {
        /// One directory, its node and its cluster.
        first: (PathBuf, (i32, String)),
        /// Another one.
        second: (PathBuf, (i32, String)),
    },
    /// The directories are another node's.
    OtherNode {
        /// One of them.
        dir: PathBuf,
        /// Whose it is.
        found: i32,
        /// `node.id`.
        asked: i32,
    },
    /// Several directories have a metadata log.
    TwoMetadata {
        /// Each of them, and how many topics it knows.
        found: Vec<(PathBuf, usize)>,
    },
    /// `metadata.log.dir` has no metadata log, and another directory has one.
    MetadataElsewhere {
        /// `metadata.log.dir`.
        named: PathBuf,
        /// Where it lies.
        found: PathBuf,
    },
    /// A new directory right above or below one with data.
    Level {
        /// The new one.
        dir: PathBuf,
        /// The one with data.
        found: PathBuf,
    },
    /// A new directory, where the system has a file system still to mount.
    Unmounted {
        /// The directory.
        dir: PathBuf,
        /// Where.
        mount: PathBuf,
    },
    /// The metadata log cannot be gone on with.
    Metadata(MetadataFault),
    /// The directory that may hold the metadata cannot be used.
    Unusable {
        /// The directory.
        dir: PathBuf,
        /// What the operating system said.
        why: String,
    },
    /// Logs whose topics the metadata does not know.
    Unknown {
        /// The logs.
        logs: Vec<FoundLog>,
        /// Where the metadata lies; `None` if there is none.
        metadata: Option<PathBuf>,
    },
    /// Logs that cannot become topics: others have their names.
    Namesakes {
        /// The logs.
        logs: Vec<FoundLog>,
    },
    /// A partition lies in two directories.
    Twofold {
        /// The partition.
        partition: TopicPartition,
        /// One directory.
        first: PathBuf,
        /// The other.
        second: PathBuf,
        /// The one that the metadata names.
        current: Option<PathBuf>,
    },
    /// Partitions whose logs are not there.
    Missing {
        /// The partitions.
        partitions: Vec<TopicPartition>,
        /// Where they should be.
        place: Where,
    },
}

/// Where missing partitions should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Where {
    /// In this directory, which is there.
    Inside(PathBuf),
    /// In this directory, which `log.dirs` does not name any more.
    LeftOut(PathBuf),
    /// In this directory, which does not exist.
    Gone(PathBuf),
    /// In a file system that is not mounted.
    NotMounted {
        /// The directory, which is empty.
        dir: PathBuf,
        /// Where it was mounted.
        mount: PathBuf,
    },
    /// In a directory over which another file system is mounted.
    Covered {
        /// The directory, which looks empty.
        dir: PathBuf,
        /// Where that is mounted.
        mount: PathBuf,
    },
    /// In a directory of which only its `directory.id` is known.
    Unnamed(Uuid),
}

impl From<StartRefusal> for StorageError {
    fn from(refusal: StartRefusal) -> Self {
        Self::Refused(Box::new(refusal))
    }
}

/// How many partitions, and the first few by name: `4 partitions (a-0, a-1, b-0, …)`.
pub fn named<'a>(partitions: impl ExactSizeIterator<Item = &'a TopicPartition>) -> String {
    let count = partitions.len();
    let first: Vec<String> = partitions.take(NAMED).map(ToString::to_string).collect();
    let more = if count > NAMED { ", …" } else { "" };
    let word = if count == 1 { "partition" } else { "partitions" };
    format!("{count} {word} ({}{more})", first.join(", "))
}

impl fmt::Display for StartRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Twice { first, second } => write!(
                f,
                "log.dirs names one directory twice, as {} and as {}: leave one out",
                first.display(),
                second.display()
            ),
            Self::Copy { first, second } => write!(
                f,
                "{} and {} have the same directory.id, so one is a copy of the other: leave it out \
                 of log.dirs",
                first.display(),
                second.display()
            ),
            Self::Owners { first, second } => owners(f, first, second),
            Self::OtherNode { dir, found, asked } => write!(
                f,
                "{} belongs to node {found}, but node.id is {asked}: start with --override \
                 node.id={found}, or name another directory in log.dirs",
                dir.display()
            ),
            Self::TwoMetadata { found } => two_metadata(f, found),
            Self::MetadataElsewhere { named, found } => write!(
                f,
                "metadata.log.dir is {}, but the metadata log lies in {}: set metadata.log.dir to \
                 that, or move __cluster_metadata-0 from there",
                named.display(),
                found.display()
            ),
            Self::Level { dir, found } => write!(
                f,
                "{} is new, but {} holds data: was a volume mounted a level too high or too low? \
                 Name {} in log.dirs, or a new directory elsewhere to begin anew",
                dir.display(),
                found.display(),
                found.display()
            ),
            Self::Unmounted { dir, mount } => write!(
                f,
                "{} is new, but nothing is mounted at {}, as /etc/fstab has it: mount it, or name \
                 a directory elsewhere",
                dir.display(),
                mount.display()
            ),
            Self::Metadata(fault) => metadata_fault(f, fault),
            Self::Unusable { dir, why } => write!(
                f,
                "the metadata log may lie in {}, which cannot be used ({why}): mend that, or leave \
                 the directory out of log.dirs",
                dir.display()
            ),
            Self::Unknown { logs, metadata } => unknown(f, logs, metadata.as_ref()),
            Self::Namesakes { logs } => write!(
                f,
                "other topics have the names of {}: move these logs out of log.dirs, or start once \
                 with --override ottla.unknown.logs=set-aside to rename them",
                named(logs.iter().map(|log| &log.partition))
            ),
            Self::Twofold { partition, first, second, current } => {
                let (first, second) = (first.display(), second.display());
                write!(f, "partition {partition} lies in {first} and in {second}")?;
                if let Some(current) = current {
                    write!(f, "; the metadata names {}", current.display())?;
                }
                f.write_str(": move the other one out of log.dirs")
            }
            Self::Missing { partitions, place } => missing(f, partitions, place),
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
         {its_cluster}: leave one out of log.dirs; a broker of its own can serve it",
        one.display(),
        other.display()
    )
}

fn two_metadata(f: &mut fmt::Formatter<'_>, found: &[(PathBuf, usize)]) -> fmt::Result {
    let each = |(dir, topics): &(PathBuf, usize)| format!("{} ({topics} topics)", dir.display());
    let found: Vec<String> = found.iter().map(each).collect();
    write!(
        f,
        "there is a metadata log in {}: set metadata.log.dir to the one to go on with",
        found.join(" and in ")
    )
}

fn metadata_fault(f: &mut fmt::Formatter<'_>, fault: &MetadataFault) -> fmt::Result {
    write!(f, "{fault}")?;
    f.write_str(match fault {
        MetadataFault::Foreign { .. } => {
            ": start once with --override ottla.unknown.logs=take-in to take its topics over, \
             settings and all, or leave the directory to Kafka"
        }
        _ => {
            ": bring __cluster_metadata-0 back from a backup, or start once with --override \
             ottla.unknown.logs=take-in to make its topics again from what can be read of it and \
             from their own logs"
        }
    })
}

fn missing(
    f: &mut fmt::Formatter<'_>,
    partitions: &[TopicPartition],
    place: &Where,
) -> fmt::Result {
    place.write(f, &named(partitions.iter()))?;
    f.write_str(
        "; or start once with --override ottla.missing.logs=make-anew to begin them anew, empty",
    )
}

fn unknown(
    f: &mut fmt::Formatter<'_>,
    logs: &[FoundLog],
    metadata: Option<&PathBuf>,
) -> fmt::Result {
    let mut dirs: Vec<String> = logs.iter().map(|log| log.dir.display().to_string()).collect();
    dirs.dedup();
    let (logs, dirs) = (named(logs.iter().map(|log| &log.partition)), dirs.join(" and "));
    match metadata {
        Some(dir) => {
            let dir = dir.display();
            write!(f, "the metadata in {dir} does not know the topics of {logs} in {dirs}")
        }
        None => write!(f, "there is no metadata log that knows the topics of {logs} in {dirs}"),
    }?;
    f.write_str(
        ": name the directory with their __cluster_metadata-0 in log.dirs, or start once with \
         --override ottla.unknown.logs=take-in to make topics of them, or =set-aside to rename \
         them and go on without",
    )
}

impl Where {
    fn write(&self, f: &mut fmt::Formatter<'_>, logs: &str) -> fmt::Result {
        match self {
            Self::Inside(dir) => {
                write!(f, "{} has lost {logs}: bring their directories back", dir.display())
            }
            Self::LeftOut(dir) => {
                let dir = dir.display();
                write!(f, "log.dirs does not name {dir}, which holds {logs}: add it")
            }
            Self::Gone(dir) => write!(
                f,
                "{}, which held {logs}, is not there: bring it back, or make it as an empty \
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
                "{} lacks {logs}, which lie under what is now mounted at {}: unmount that, or copy \
                 them there",
                dir.display(),
                mount.display()
            ),
            Self::Unnamed(id) => write!(
                f,
                "log.dirs does not name the directory with directory.id={}, which holds {logs}: \
                 add it",
                base64_uuid(*id)
            ),
        }
    }
}
