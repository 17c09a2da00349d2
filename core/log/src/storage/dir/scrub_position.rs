//! The file `ottla.scrub-position`: one line with version 0, a partition and an offset.
//!
//! It only decides where the scrubber begins, so it is not synced, and ignored if it is damaged.

use ottla_wire::base::{Offset, TopicPartition};

use super::{LogDir, read_text, write_unsynced};
use crate::storage::StorageError;
use crate::storage::names::{self, DirKind};

const FILE: &str = "ottla.scrub-position";
const MAX_BYTES: usize = 4_096;

/// The place that the scrubber checks next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScrubPosition {
    /// The log, which may be in any directory of the broker.
    pub partition: TopicPartition,
    /// The offset in it.
    pub offset: Offset,
}

impl LogDir {
    /// Reads the scrubber's position; `None` if there is no readable one. Blocks.
    #[must_use]
    pub fn read_scrub_position(&self) -> Option<ScrubPosition> {
        let text = read_text(&*self.env.disk, &self.path.join(FILE), MAX_BYTES).ok()?;
        let (name, offset) = text.strip_prefix("0 ")?.strip_suffix('\n')?.split_once(' ')?;
        let DirKind::Partition(partition) = names::classify_dir(name) else { return None };
        Some(ScrubPosition { partition, offset: Offset(offset.parse().ok()?) })
    }

    /// Replaces the scrubber's position. Blocks.
    ///
    /// # Errors
    /// Fails if the file cannot be written, which does not take the directory offline.
    pub fn write_scrub_position(&self, position: &ScrubPosition) -> Result<(), StorageError> {
        let text = format!("0 {} {}\n", position.partition.dir_name(), position.offset);
        write_unsynced(&*self.env.disk, &self.path.join(FILE), text.as_bytes())
    }
}
