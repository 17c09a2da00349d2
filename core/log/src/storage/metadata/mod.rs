//! The metadata log read without opening it: what it says, and whether it can be believed.
//!
//! Each entry was on disk before anyone was answered, so only the last one may be torn. Whatever
//! else is wrong is damage: nothing here cuts it off. Entries that a snapshot holds as well are not
//! needed; [`shed_covered`] takes them away where they are damaged, before the log is opened.

mod joining;
mod pieces;
mod read;
mod shed;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::PathBuf;

pub use joining::JoiningMark;
use ottla_metadata::MetadataImage;
use ottla_wire::base::TopicId;
pub use read::read_metadata;
pub use shed::shed_covered;

use super::{Problem, StorageError};

/// What a metadata log says.
#[derive(Clone, Debug, Default)]
pub struct MetadataSeen {
    /// The state at its end. With a fault: what can be made out, passing over what cannot.
    pub image: MetadataImage,
    /// Whether it has lost all entries: there is a vote, which comes after the first of them.
    pub is_empty: bool,
    /// Whether it has the [`JoiningMark`].
    pub is_joining: bool,
    /// Topics whose deletion it tells of.
    #[expect(clippy::disallowed_types, reason = "programs of users name this type")]
    pub deleted: std::collections::HashSet<TopicId>,
    /// Why it cannot be gone on with.
    pub fault: Option<MetadataFault>,
}

/// Why a metadata log cannot be gone on with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataFault {
    /// Something that was on disk is not what it was.
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where in it.
        position: u64,
        /// What is wrong there.
        problem: Problem,
    },
    /// Entries are missing between two files, or before the first.
    Missing {
        /// The file before which they are missing.
        path: PathBuf,
    },
    /// It is whole, but another program has written it: Kafka itself.
    Foreign {
        /// The file.
        path: PathBuf,
    },
}

impl fmt::Display for MetadataFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damaged { path, position, problem } => {
                let path = path.display();
                write!(f, "the metadata log is damaged: {path} at byte {position}: {problem}")
            }
            Self::Missing { path } => {
                write!(f, "the metadata log has a gap: entries before {} are gone", path.display())
            }
            Self::Foreign { path } => write!(
                f,
                "{} was written by Kafka, whose own metadata log Ottla does not go on with",
                path.display()
            ),
        }
    }
}

impl From<MetadataFault> for StorageError {
    fn from(fault: MetadataFault) -> Self {
        Self::Metadata(fault)
    }
}
