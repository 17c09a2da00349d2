//! Looks up the headers of single batches. Known corrupt ranges count as offset gaps.

use ottla_wire::base::{LeaderEpoch, Offset};

use super::Log;
use crate::storage::StorageError;
use crate::storage::segment::Step;

impl Log {
    /// The first batch that ends at or after both `offset` and the log start offset.
    pub(crate) fn batch_from(&mut self, offset: Offset) -> Result<Option<Step>, StorageError> {
        let offset = offset.max(self.log_start);
        for at in self.segment_for(offset)..self.segment_count() {
            let found = self.with_segment(at, |location, segment| match segment.size() {
                0 => Ok(None),
                _ => segment.find_step(location, offset),
            })?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The last batch that lies wholly below `offset`, unless it has been deleted.
    pub(crate) fn batch_before(&mut self, offset: Offset) -> Result<Option<Step>, StorageError> {
        if offset <= self.log_start {
            return Ok(None);
        }
        let end = self.truncated_end(offset)?;
        Ok(self.batch_from(end.plus(-1))?.filter(|batch| batch.last_offset < offset))
    }

    /// The leader epoch of the last batch of a log that was just opened, if opening has read it.
    pub(crate) fn loaded_leader_epoch(&self) -> Option<LeaderEpoch> {
        let mut segments = self.closed.iter().chain([&self.active]);
        segments.rfind(|segment| segment.size() > 0)?.loaded_leader_epoch()
    }
}
